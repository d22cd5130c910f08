"""Moves tasks through a `WorkerPool`, from submission to outcome.

Read `dispatch.py` first: it has the state of one task. A task waits in `plan_cache.py`, `pending_secrets.py` and
`package_groups.py`, and then in the `backlog.py` of a `runner_group.py`. It goes to a runner through `assignment.py`,
and is reported through `output_buffer.py`. `task_stopper.py` enforces cancellations and time limits. `handover.py`
releases tasks when the node leaves.
"""
