"""Places tasks in regions on the leader. Start with `placer.py`, which implements the core's `TaskPlacer`.

`selection.py` chooses a worker, and `leases.py` extends worker leases. `region_latency.py` adds up the time that an
execution loses between regions, and `wait_reasons.py` explains why an attempt waits for one.
"""
