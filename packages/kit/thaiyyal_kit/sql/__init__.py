"""Shared code for SQL databases. Each package provides a `Session` and a `Dialect`.

`statements.py` parses SQL, and `sessions.py` has the pool. `reading.py` runs and paginates queries, `writing.py` runs
exactly-once transactions, and `rising.py` has the trigger for new rows. `threads.py` runs a blocking driver in a
thread. `columns.py` and `json_values.py` convert column values.
"""
