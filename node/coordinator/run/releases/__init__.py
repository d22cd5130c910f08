"""Counts, evaluates and advances canary releases. Read `canary_analysis.py` first."""
