"""The workflow registry: definitions that are versioned by content, and the keys that sign them.

Read `api.py` first.
"""

STABLE_ID = "workflows"
