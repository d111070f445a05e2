"""What all services of a node use: the runner of jobs, the bus, deferred replies and the effect queue."""
