"""`respraft shard`: parses, connects and prints for the procedures of `sharding/`."""
