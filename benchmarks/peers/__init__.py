"""Compares Thaiyyal Node with alternative engines, using the same workloads, client, machine, and hour.

`python -m benchmarks.peers` runs everything, and README.md explains how the comparison is kept fair. Read `systems.py`
first, then `measurement.py` and `table.py`. Each peer has a module that starts it. `apps/` holds the code that a user
of each peer would write, which runs in the peers' own environment and imports nothing of ours.
"""
