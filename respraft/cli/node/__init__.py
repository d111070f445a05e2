"""The subcommands that run nodes on this host, or work on their data directories."""
