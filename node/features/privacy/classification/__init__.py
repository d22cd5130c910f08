"""Data classifications stored separately from a workflow, data flow analysis, and re-encryption.

- `reencryption.py` applies a classification to past executions. Read this first.
- `candidates.py` and `recipes.py` find those executions and the data classes of their values, on the leader.
- `records.py` and `values.py` re-encrypt one execution. `subjects.py` recomputes its data subjects.
- `payload_cleanup.py` deletes the payloads that re-encryption replaced.
- `data_flow.py` and `views.py` show how data classes flow through a workflow and its sub-workflows.
- `validation.py` checks a classification against the tenant and the workflow.
"""

STABLE_ID = "marks"
