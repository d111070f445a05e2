"""The subcommands that save and move data, such as backup, restore, export and import."""
