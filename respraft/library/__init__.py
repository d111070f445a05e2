"""A node inside a Python program, with the user's state machine."""
