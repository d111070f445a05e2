"""The subcommands that examine a running server: status, bigkeys and bench."""
