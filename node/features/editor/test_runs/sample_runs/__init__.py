"""Runs workflows on samples, for API features and for CLI commands.

Start with `local.py`, which runs a sample in this process. `cluster_run.py` starts one on a cluster, and
`recorded_verdict.py` computes its verdict from the recording. Both read the execution through `finished_run.py`. The
definition that is run comes from node/features/editor/test_runs/planning/sample_definition.py.
"""
