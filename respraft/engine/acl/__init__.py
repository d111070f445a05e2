"""ACL rules, and the users of the replicated state."""
