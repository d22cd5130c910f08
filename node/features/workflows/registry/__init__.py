"""Registered workflows, versioned by content; and the keys that sign them."""

STABLE_ID = "workflows"
