"""The client workloads of a run, and the guarantees that each one checks.

A workload is a class with three parts. `client` runs in several copies until the run stops, and `finish` runs after the
cluster has healed. `check` is a pure function of the history that returns a message for each violation. All workloads
run at once.

Read `base.py` first. The table in ../README.md lists the failure that each workload detects.
"""
