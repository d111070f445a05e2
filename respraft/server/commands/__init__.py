"""Local commands, which run on one node: CLIENT, CONFIG, INFO, RAFT.*, SENTINEL. `table.py` lists them."""
