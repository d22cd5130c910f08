"""Checks of a workflow before it is used: by itself, and as the cluster would start it."""

STABLE_ID = "checks"
