"""How scripts and functions call commands. The sandbox is in `lua/`."""
