"""What is known of a command besides its function: arity, flags, keys and documentation."""
