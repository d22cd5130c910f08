"""Audit records for events that no API call causes: changed node settings and expired API tokens.

Start with `background.py`.
"""

STABLE_ID = "audit_events"
