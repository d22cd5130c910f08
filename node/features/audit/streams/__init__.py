"""Streams: the audit log on its way to the systems of a security team, without a gap.

A stream is a reader with a place in the log (`progress.py`), which is replicated (`state.py`). The leader runs a
`Feed` for each (`feed.py`, the file to read first; `background.py` owns them). A feed chooses and shapes records
(`shapes.py`, `ocsf.py`) and hands them to an outlet (`outlet.py`): `syslog.py`, or `posting.py` with `otlp_logs.py`.
"""

STABLE_ID = "audit_streams"
