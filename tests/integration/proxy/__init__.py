"""`respraft proxy` in front of real nodes."""
