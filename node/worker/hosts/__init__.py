"""Package hosts: the processes that read the triggers of packages, one per package version and tenant.

    features ──► manager.py ──► operations.py ──► host.py ──► a runner with thaiyyal/host/server.py

Read `manager.py` first. Features use it to describe packages, test connections and replay functions too.

- `interfaces.py` has the types that hosts share with features.
- `eviction.py` decides which hosts give up their slots.
- `connection_table.py` sends connections to a host or runner, and `connection_handle.py` checks their addresses.
- `leak_detector.py` finds a connection's secrets in other calls, and `output_filter.py` redacts them.

A host is trusted no more than a runner.
"""
