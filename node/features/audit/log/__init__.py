"""The audit log: who did what, from where, when, and what became of it; chained, so that a change of it shows.

The chain is replicated (`node/coordinator/state/audit_chain.py`), and which command leaves which record is decided in
`apply` (`node/coordinator/run/audit.py`). All read it through `node/coordinator/audit_log`.

- `reports.py` keeps a flood of refused calls from filling the log, `background.py` sends them to the leader.
- `custody.py` runs what a voter does with segments: `cutting.py`, `disk.py`, `archiving.py`, `stamping.py`.
- `verify*.py` check exports, archives and proofs without a node. `enclosed/` goes into each archive.
"""

STABLE_ID = "audit"
