"""The processes that run replays. They load the user's code, but have no network access and no token.

Start with `runner.py`, the parent's handle for one process. `pool.py` starts as many as the work needs. Inside a
process, `serving.py` runs the jobs, `isolation.py` blocks side effects, and `call_tracker.py` attributes them to steps.
"""
