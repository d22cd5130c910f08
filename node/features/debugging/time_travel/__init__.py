"""Time travel: an execution's state at any event, expression evaluation there, and value lineage.

Start with `api.py`. The computation is in node/features/debugging/recordings.
"""

STABLE_ID = "moments"
