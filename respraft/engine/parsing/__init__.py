"""The arguments of commands: options, numbers and patterns."""
