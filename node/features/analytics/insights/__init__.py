"""What the tables tell of a workflow: where time goes, which paths are taken, what differs, what is unusual.

`inquiries.py` names the four. `time_spent.py`, `paths.py`, `comparison.py` and `anomalies.py` have their SQL, and run
in a reader; `sampling.py`, `intervals.py`, `split.py`, `unusual.py` and `periods.py` are arithmetic, and read nothing.
"""
