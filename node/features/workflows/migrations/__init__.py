"""Migration of running executions to another version of their workflow.

Read `version_diff.py` first: it describes two versions for the replicas. `compatibility.py` and `layout.py` decide
whether and where an execution fits the new version, and `execution_move.py` moves it. The design is explained in
docs/internals/adr/0046-migrations.md.
"""
