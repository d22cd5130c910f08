"""The SQLite stores of the state machine.

They are written after the Raft log, in batches. Each store has its own applied index.

- `stores.py`: Opens both stores, flushes them in the background, and reports their progress. Read this first.
- `flush.py`: One flush, which is encoded in slices on the event loop and written in a thread.
- `live.py`: `live.db`, with the live executions and all tables. Snapshots are copies of it.
- `live_reader.py`: Reads the tables that are too large for memory, such as the sleeping executions.
- `history.py`: `history.db`, with the finished executions and their searches.
- `audit.py`, `records.py`: Audit records and feature records, also in `history.db`.
- `recordings.py`, `recording_rows.py`: The recordings of live and finished executions.
- `history_copy.py`: Fills the gaps that a snapshot leaves in history, audit log and recordings.
- `history_pages.py`: The pages in which history is copied.
- `copies.py`: Consistent copies of both stores, for backups.
- `rewritten.py`: Records that were encrypted after their execution ended.
- `retention.py`, `retention_exemptions.py`: Deletion of old history, and the executions that features exempt.
- `analytics_backlog.py`: Executions that analytics has not ingested yet.
- `tenant_history.py`: Reads and deletes the history of a tenant that moves to another partition.
- `scrubber.py`, `vacuum.py`: Rewrite both files so that no deleted bytes remain.

The log is the source of truth, and anything that a store has not written yet is replayed from it. `history.db` is
always written first, so an execution that has left `live.db` is always in `history.db`.
"""
