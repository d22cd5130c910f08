"""Change requests (API calls that need four-eyes approval), and the list of a user's pending approvals.

Read `background.py` first: it stores a call, and executes it once it is approved. `queries.py` is the leader's side,
and `views.py` decides who may see and approve a request. `pending_approvals.py` finds the approval steps that wait for
a user.
"""

STABLE_ID = "decisions"
