"""The normal path of an execution. To follow a step, read these modules in order:

- `business_keys.py` and `admission.py`: The execution may start.
- `activation.py`, `limits.py` and `step_rates.py`: The step becomes ready, and passes its concurrency and rate limits.
- `results.py`: A worker reports its result.
- `waits.py`, `children.py` and `loops.py`: The step waits, and resumes later.
- `resolution.py`: Downstream steps run or are skipped.
- `termination.py`: The execution ends.

All of them use `attempts.py`, which parks and closes attempts, and `timeouts.py`.
"""
