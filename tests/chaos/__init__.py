"""Real clusters with faults in processes, disks, clocks, the network and the members, while clients use them.

The simulator tests the same code without a real host. These runs also test what an operator uses: compiled
modules, sockets, signals, and RocksDB on a disk. Start them with `make chaos` or `python -m tests.chaos`.
They are not in the test suite, because their results depend on the machine.
"""
