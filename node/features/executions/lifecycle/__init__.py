"""Start, read, list and follow executions.

Read `api.py` first. `starts.py` validates start requests and batches them.
"""

STABLE_ID = "executions"
