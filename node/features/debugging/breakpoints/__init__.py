"""Breakpoints: pause live executions before a step, so that a user can inspect, edit and resume them.

Start with `api.py`. `queries.py` runs on the leader, and `state.py` holds the commands. `extension.py` connects the
core to `tasks.py`, which sends breakpoints to runners, and to `pausing.py`, which pauses and continues steps.
"""
