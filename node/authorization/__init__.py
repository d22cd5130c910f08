"""Authorization logic: roles and Cedar policies. It uses no state, clock or network of its own.

Start with `permissions.py`, which defines the roles. `policies.py` parses and validates policies. `evaluator.py`
evaluates them for API callers, and `step_evaluator.py` for steps.
"""
