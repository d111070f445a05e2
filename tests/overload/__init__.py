"""Attacks by greedy clients, while normal clients measure what they notice: `python -m tests.overload`."""
