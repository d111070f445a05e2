"""Instructions of a BullMQ job and of a rate limiter in the state machine: `python -m benchmarks.replay`.

`recording.py` notes what the real clients send to a redis-server. `player.py` applies that to one state
machine, under valgrind's callgrind. No socket, timer or batching takes part, so a busy host changes nothing.
"""
