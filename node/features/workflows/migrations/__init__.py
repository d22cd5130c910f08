"""Live executions move to another version of their workflow.

`bridge.py` is what the leader tells replicas of two versions, `fitting.py` and `layout.py` say whether and where an
execution fits into the new one, `moving.py` moves it. docs/adr/0046-a-migration-goes-by-step-ids.md says why.
"""
