"""The NiceGUI pages of the console."""
