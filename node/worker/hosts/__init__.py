"""Package hosts: the processes that run the code of step packages, one per package version and tenant.

    runner (runner_calls.py) ──► node (tasks.py) ──► host.py ──► the program in thaiyyal/host/
    features ──► manager.py ──► operations.py ──────────┘

Read `manager.py` first. Features use it to describe packages, test connections and read triggers.

- `interfaces.py` has the types that hosts share with features.
- `eviction.py` decides which hosts give up their slots, and `process.py` starts a host.
- `connection_handle.py` decides which addresses a connection may reach.
- `leak_detector.py` finds a connection's secrets in other calls, and `output_filter.py` redacts them.

A host is trusted no more than a runner. `runner_calls.py` and its helpers `package_errors.py` and `package_meters.py`
run in a runner. Everything else runs on the node's event loop.
"""
