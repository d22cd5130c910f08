"""Hosts to break: real node processes in network namespaces of their own, a network between them that obeys, faults.

switch.py      the wire: a user-space switch with delay, jitter, loss, duplicates, reordering, rates, one-way cuts
network.py     hosts: namespaces, addresses, the switch's process; all of it goes when the run ends
layout.py      regions, their voters and round trips; options.py: how commands are told of them
nodes.py       node processes on these hosts; instrumented.py: what they run
shim.c, shims.py   wall clocks that jump and drift, syncs that are slow or fail, for one process at a time
disks.py       file systems that can lose their power
cluster.py     all of these together, formed
rig.py         a cluster in regions for tests and benchmarks
faults/        what is done to it
cell.py        clients, faults, mending, the last looks: one stretch on a cluster
record.py, availability.py, health.py, replicas.py, report.py      what is written down, and what it says
"""
