"""Execution control: cancel, pause, retry, skip, fork and signal, and explain why an execution waits.

Start with `api.py`. `queries.py` has its requests to the leader.
"""

STABLE_ID = "steering"
