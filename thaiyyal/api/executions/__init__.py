"""Helpers for the execution methods of `Client`. Read `starts.py` first, then `forks.py` and `step_logs.py`."""
