"""What waits for somebody's decision: calls that others have to agree to."""

STABLE_ID = "decisions"
