"""The records and hash chain of the audit log. Read `audit_records.py` first."""
