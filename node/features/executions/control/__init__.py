"""Why an execution waits; cancel, pause, retry, skip, fork, signal it."""

STABLE_ID = "steering"
