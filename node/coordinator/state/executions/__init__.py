"""The data structures of running executions.

Read `execution.py`, `program.py` (the lookup tables of a plan) and `journal.py` (an execution's history) first. The
other modules cover approvals, dead letters, retries, recordings, triggers and timing.
"""
