"""Shared code for running and measuring benchmarks.

Read `workloads.py` first, then `engine_run.py`. `load_client.py` generates load, `node_under_test.py` starts nodes,
`node_source.py` selects the code that they run, and `report.py` formats results. `paired_comparison.py` compares this
checkout with a release.
"""
