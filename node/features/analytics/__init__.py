"""Analytics on ended executions: SQL, time breakdowns, path analysis, SLOs and exports.

Every node that stores the history converts it to Parquet files, in low-priority processes (ADR 0052). Read `schema.py`
first, then node/api/shared/analytics_query.py.

    row_builders/    pure functions that convert history records into rows
    store/           one node's files: ingestion, compaction, verification and retention
    process/         the child processes that read and write the files; only they import DuckDB

`insights/`, `slos/`, `saved_queries/` and `exchange/` are built on the tables.
"""
