"""The tamper-evident audit log: who did what, from where, when, and with which outcome.

Records form a replicated hash chain (`node/coordinator/state/audit/audit_chain.py`). `node/coordinator/run/audit.py`
decides which record each command produces, and all readers go through `../storage/`. Records are grouped
into segments. A seal is a node's signature over a segment or over a position in the chain.

- Start with `maintenance.py`, which runs a voter's background jobs: `segment_finalizer.py`, `local_segments.py`,
  `archiver.py`, `record_remover.py` and `timestamps/timestamper.py`.
- `call_buffer.py` prevents a flood of refused calls from filling the log. `background.py` sends them to the leader.
- `verification/` checks exports, archives and proofs offline.
- The files in `enclosed/` are copied into every archive.
"""

STABLE_ID = "audit"
