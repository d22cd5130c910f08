"""The fault injection lab: real nodes in separate network namespaces, a controllable network, and faults.

Read `cell.py` first. It runs clients and faults on a cluster, heals it, and does the final checks.

- `switch.py`: a user-space switch with delay, jitter, loss, duplication, reordering, rate limits, and one-way cuts
- `network.py`: namespaces, addresses, and the switch process, all removed when the run ends
- `layout.py`, `options.py`: regions with their voters and round trips, and their command-line options
- `nodes.py`, `instrumented.py`: the node processes, and the program that they run
- `shim.c`, `shims.py`: clock jumps and drift, and slow or failing syncs, per process
- `disks.py`: file systems with simulated power loss
- `cluster.py`: a formed cluster made of all of these
- `rig.py`: a multi-region cluster for tests and benchmarks
- `faults/`: the faults
- `record.py`, `availability.py`, `health.py`, `replicas.py`, `report.py`: recording and analysis
"""
