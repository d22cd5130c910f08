"""Compliance reports: evidence from the audit log and cluster state, mapped to a standard's controls.

Start with `checks.py`, which defines all checks. `log_checks.py` and `state_checks.py` evaluate them, and
`evidence_collector.py` runs both on the leader. `report.py` assembles the results, and `signed_files.py` turns a report
into signed files.
"""
