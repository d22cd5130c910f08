"""Starts a failure handler for each failed execution: the workflow in its `policy.on_failure`, or the tenant's default.

`extension.py` stores each failure in the log entry that ends the execution. `starter.py` then starts the handler on the
leader, as it does for an SLO's alert. Read `state.py` first.
"""
