"""Health, readiness, status and metrics of a node."""

STABLE_ID = "about"
