"""Gets a cluster past a log entry that crashes or hangs the nodes that apply it.

* `suspects`: runs such an entry in a worker after the restart
* `judge`, `ruling`, `ruling_log`: the leader's decision to keep or drop it
* `deaths`: how often an entry or a read has ended a process
"""
