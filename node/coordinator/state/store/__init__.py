"""The stores under the state machine: written behind the log, in batches, each with its own applied index.

- `stores.py`: opens both, flushes them in the background, says how far they are; read this first.
- `flush.py`: one flush: what changed up to one applied index, encoded on the loop in slices, written in a thread.
- `live.py`: `live.db`, a row per live execution and the tables beside it; snapshots are copies of it.
- `history.py`: `history.db`, finished executions; searches, the gap that a snapshot leaves.
- `audit.py`: the records of the audit log, in `history.db` too; retention and gap of their own.
- `recordings.py`, `recording_rows.py`: the recordings of executions, live ones too; bounds and gap of their own.
- `history_copy.py`: closing these gaps from another node.
- `rewritten.py`: records that were sealed after their end, and which of two is the later one.
- `retention.py`: what leaves `history.db`, and when; `spared.py`: what a hold keeps there.
- `scrubbing.py`, `rebuilding.py`: both files written anew, without the bytes of what was deleted.

The log is the truth: what a store has not written yet is replayed from there. `history.db` is always written first,
so it is never behind `live.db`, and an execution that left the one is in the other.
"""
