"""What the parts of the server share: deferred replies, the scheduler, the effect queue, the bus, flushes."""
