"""What all commands of `hvc` share: which lab is meant, and what they print as tables, JSON or YAML."""
