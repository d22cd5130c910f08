"""Manual control of executions: pausing, terminating, skipping steps and forking.

Read `operator_actions.py` first.
"""
