"""The `respraft` program and its subcommands."""
