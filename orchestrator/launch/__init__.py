"""Plan a lab's command lines, ports and directories, and start and stop its processes."""
