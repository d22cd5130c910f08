"""Workflow insights: time breakdowns, path analysis, comparisons and anomalies.

Start with `analytics_queries.py`, which defines the four queries. Their SQL is in `time_spent.py`, `paths.py`,
`comparison.py` and `anomalies.py`, and runs in a reader process. `sampling.py`, `confidence_intervals.py`,
`decomposition.py`, `outlier_detection.py` and `periods.py` are pure calculations. `responses.py` converts the results
for the API.
"""
