"""Statistics of the durations and failure rates of past executions (ADR 0059). This package does no I/O.

Start with step_stats.py, which covers one attempt of a step, for hedging and drains. run_sample.py has the sample of
whole executions that the leader caches with those statistics. proportions.py has the Wilson interval.
"""
