"""The replicated state: its tables, and the stores that persist them. The rules that change it are in `run/`.

Read `state.py` first, and then `executions/execution.py`. `tables.py` and `schema.py` declare tables, `commands.py`
defines log entries, and `feature_levels.py` says which of them the cluster may use. `row_movers.py`,
`core_movers.py` and `core_shared_rows.py` say how rows move between partitions, and which of them are shared.

- `executions/`: Journals, programs, dead letters, and other data of executions.
- `flow_control/`: Concurrency slots, rate limiters, the cache and circuit breakers.
- `resources/`: Workflows, releases, packages, payloads, secrets and connections.
- `cluster/`: Members and trust.
- `auth/`: API tokens, quotas, access policies and change requests.
- `audit/`: The audit log.
- `cost/`: Usage and prices.
- `store/`: The two SQLite databases of a node.
"""
