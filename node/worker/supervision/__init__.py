"""Starts, watches and replaces runner processes.

Read `supervisor.py` first. `runner_process.py` is the node's handle on one runner, built on `child_process.py`.
`template.py` forks runners. `runner_slot.py` has the state that the supervisor shares with the pool.
`watchdog.py` detects slow and hung runners. `runner_user.py` looks up the user that runners run as.
"""
