"""Region-local reads in a multi-region cluster. They are inactive with a single region. Start with `router.py`.

router.py           chooses a replica in this region, or falls back to the leader
replica.py          serves reads from a replica
lag_monitor.py      decides whether a replica is current enough to serve them
topology.py         tracks the region of each node, and whether this node is cut off
wire.py             the messages
"""
