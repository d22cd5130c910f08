"""A template tried, made into a workflow, and brought up to date there.

What a stranger wrote is worked through in a process (`computing.py`). What is read of the tenant, and the registration,
are calls of their own routes (`inner.py`): so rights, rules, agreements and the audit log are the same.
"""
