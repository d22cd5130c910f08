"""Manual control of executions: pausing, terminating, skipping steps, forking and breakpoints.

Read `operator_actions.py` first.
"""
