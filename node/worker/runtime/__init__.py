"""The components that execute tasks inside a runner process. Their entry point is node/worker/runner.py.

- `attempts.py` (read this first) has the state of a running attempt.
- `segment_executor.py` compiles plans and runs their segments, and `io_tasks.py` runs the async ones.
- `background_loop.py` runs the async steps of a runner that has one task at a time.
- `fork_server.py` forks runners from a process that has imported the code.
- `broker_client.py` and `analytics_client.py` send requests to the node.
- `access_monitor.py`, `secret_hints.py` and `usage.py` find out what steps access, need and use.
- `zombie_reaper.py` reaps the child processes of steps.
"""
