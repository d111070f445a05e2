"""The simulator: a whole cluster in one thread, with virtual time and random faults.

`python -m tests.simulation --seed 8123 --ticks 5000` repeats one run. `--seeds 1000` runs many seeds.

The core, the replica, the driver, the state machine, and the log and state in memory are production code.
The event loop and the disk thread (`process.py`), the network (`network.py`), the clients (`client.py`), the
clocks and the disks are simulated. One seed decides everything. The same seed gives the same trace, byte for
byte, in any process.

Read the modules in this order: `faults` (what a seed draws), `simulation` (the course of a run), `node`,
`process`, `network`, `client`, `checkers` (one class for each property), `linearizability`, `mutations`
(deliberate errors that the checkers must find). `operator.py` requests changes of the members and leadership
transfers. `states.py` simulates flushes and transfers of snapshots. `sizes.py` and `habits.py` make the nodes
differ, and `reference.py` checks that no result shows it. `workers.py` has the blocked clients, and
`queues.py` their model. Tests run seeds with `search.py`.

To add a fault, add a field to `Faults`, its `CHOICES`, and a method to `Chaos`. Add a checker for the
property that the fault may break, and a mutation that this checker must find.
"""
