"""How a replicated command runs. What each command does is in `commands/`.

state_machine.py   the keyspace as the replica sees it: apply an entry, read, commit
executor.py        `Executor.call`, the one route of a command, and the loops around it
resolver.py        from arguments to a definition (`catalog/`) and a user (`acl/`)
access.py          `admit`: whether that user may run the command on its keys
calls.py           resolved commands, and the series among them: equal ones that run as one
context.py         what a command function sees; `parsing/` reads its arguments
budget.py          the limits and their counters; `costs.py` has the weights
outcomes.py        what comes back: a reply, or a reason to run again (`long/`)
scripts/           scripts and functions; `multi.py` has the form of a transaction
effects.py         what a write tells the server: keyspace notifications and messages
"""
