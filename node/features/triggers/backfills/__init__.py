"""Backfills: runs for past scheduled times.

Start with `runner.py`, which starts the runs. `queries.py` plans, creates and controls backfills.
"""
