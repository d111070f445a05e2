"""`respraft member`: lists and changes the members of one Raft cluster."""
