"""What the parts of the server share: deferred replies, the client scheduler, the effect queue, and the bus
between nodes."""
