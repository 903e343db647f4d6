"""Code shared by the commands: options, lab selection, completion and output formats."""
