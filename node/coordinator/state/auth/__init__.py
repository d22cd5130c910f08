"""The replicated state of authentication and authorization.

Read `access.py` (API tokens and quotas) first, then `rbac.py` (policies and temporary grants) and `change_requests.py`
(four-eyes approval).
"""
