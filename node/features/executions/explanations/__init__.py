"""Explanations of why an execution is not progressing, and of what would change that.

Start with `why.py`. Other features explain their own waits through `WaitExplainer`.

- `step_waits.py` explains one open step, and `worker_waits.py` one that is running or waiting for a worker.
- `slot_holders.py` names the executions that fill a concurrency limit.
"""
