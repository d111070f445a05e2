"""How a replicated command runs: table, context, executor, budget, ACL, MULTI and scripts."""
