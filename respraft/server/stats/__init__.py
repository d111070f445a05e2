"""What clients can ask about the commands of a node: the counters of INFO, SLOWLOG and MONITOR."""
