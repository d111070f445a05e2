"""The benchmark: respraft next to redis-server and etcd, interleaved on one machine.

`python -m benchmarks` prints one table. Reading order: `workload.py` and `applications.py` (what is
measured), `peers.py` and `etcd.py` (on what), `load.py` (who sends), `__main__.py` (the runs),
`table.py`, `picture.py` and `compare.py` (the result), `results.py` and `publish.py` (the docs).

Beside it are programs for single questions. README.md has them, and the method.
"""
