"""What the commands for keys of any type must know of each type. `table.py` lists the types."""
