"""Queries, interfaces and helpers that the routes of several features share.

Start with `queries.py`, which has the common leader requests. `analytics.py`, `step_logs.py` and `step_refusals.py` let
one feature read the data of another. `approvals.py`, `notifications.py` and `payload_transfers.py` hold common route
logic. `times.py` parses time parameters, and `execution_ids.py` expands partial ids. `function_replays.py` replays
the history of a code workflow. `writes/` lists the writes that a rerun would send, and requires consent for them.
"""
