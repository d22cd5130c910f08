"""The records, hash chain and segments of the audit log. Read `audit_records.py` first."""
