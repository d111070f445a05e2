"""What each replicated command does, by Redis command group. `registry.py` lists the modules."""
