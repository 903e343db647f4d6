"""The state behind the console's pages: lessons, recordings and what-if branches. Independent of NiceGUI."""
