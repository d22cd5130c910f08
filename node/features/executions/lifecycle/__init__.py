"""Start, read and follow executions."""

STABLE_ID = "executions"
