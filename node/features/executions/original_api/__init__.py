"""The routes of the original Thaiyyal server."""

STABLE_ID = "original"
