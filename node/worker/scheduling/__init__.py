"""Moves tasks through a `WorkerPool`, from submission to outcome.

Read `dispatch.py` first: it has the state of one task. A task waits in `plan_cache.py` and `pending_secrets.py`, goes
to a runner through `assignment.py`, and is reported through `output_buffer.py`. `task_stopper.py` enforces
cancellations and time limits. `handover.py` releases tasks when the node leaves.
"""
