"""Audit records for the API calls that produce no command.

Start with `call_reports.py`, which selects the calls to record. `activity.py` deduplicates logins and repeated reads.
"""
