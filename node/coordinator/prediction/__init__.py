"""Predicts durations and failure rates from the quantiles of past executions (ADR 0059). This package does no I/O.

Start with step_stats.py, which covers one attempt of a step. remaining_time.py estimates an execution's remaining time
from the sample that run_sample.py takes of past ones. proportions.py has the Wilson interval.
"""
