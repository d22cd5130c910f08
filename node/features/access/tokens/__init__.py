"""API tokens, caller identity and tenant quotas.

Start with `background.py`, which runs on every node. `leader.py` turns its requests into commands.
"""

STABLE_ID = "access"
