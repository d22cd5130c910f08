"""Rules of access in Cedar, and roles that are given for a time."""

STABLE_ID = "rules"
