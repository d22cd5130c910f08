"""Validation of a workflow before use: its definition, and whether this cluster could run it.

Read `api.py` first, and then `preflight.py`.
"""

STABLE_ID = "checks"
