"""The rules for approval steps: who may decide, quorums, reminders and delegation.

Read `approval_requests.py` first.
"""
