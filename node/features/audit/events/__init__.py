"""Records in the audit log of what nobody calls: settings that changed, tokens that ran out."""

STABLE_ID = "audit_events"
