"""Audit streams: gap-free delivery of the audit log to external security systems.

A stream has a position in the log (`progress.py`), which is replicated (`state.py`). The leader runs an
`AuditStreamFeed` for each stream. Start with `feed.py`; `background.py` manages the feeds. A feed filters and formats
records (`formatter.py`, `ocsf.py`) and passes them to a sink (`sink.py`): `syslog.py`, or `http_sink.py` with
`otlp_logs.py`.
"""

STABLE_ID = "audit_streams"
