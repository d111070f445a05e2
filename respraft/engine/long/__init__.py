"""Commands that are too much work for one turn of the event loop (docs/limits.md#long-commands)."""
