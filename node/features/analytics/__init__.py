"""Executions that have ended, as tables: SQL, where time goes, which paths are taken, goals, export.

Every node that holds the history makes Parquet files of it, in processes of low priority (ADR 0052). Read `schema.py`
first, then node/inquiry.py.

    making/    a record of the history becomes rows; pure
    store/     the files of one node: taken over, merged, checked, dropped
    process/   the processes that write and read them; only they import DuckDB
    insights/, goals/, saved/, exchange/    what is built on the tables
"""
