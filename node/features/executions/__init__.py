"""The API for executions.

Read `lifecycle/` first.

lifecycle/     start, read, list and watch
control/       cancel, pause, retry, skip, fork and signal
explanations/  why an execution waits, and which of its writes are in doubt
calls/         the calls of a workflow function
requests/      the signals, updates and cancellations that functions send
annotations/   the Python types of inputs and signals
blockers/      conditions that reject or delay executions
step_logs/     the output of steps
streams/       the values that steps and functions emit
payloads/      upload and download of large values
statistics/    success rates and resource usage
original_api/  the routes of the original Thaiyyal server
"""
