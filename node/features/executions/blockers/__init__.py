"""Lists everything that rejects new executions or keeps accepted work from starting.

Start with `queries.py`, which fills a report (`report.py`) from `conditions.py` and `waiting_executions.py`.
"""
