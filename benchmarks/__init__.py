"""Benchmarks that put load on real nodes and measure throughput, latency, CPU, and memory.

`python -m benchmarks.w1` … `w5` start a node, generate load from this one process, and print a table. `--json FILE`
saves the numbers. Read `harness/workloads.py` first (what runs), then `harness/engine_run.py` (how it is measured).

- `harness/`: the shared load client, node processes, and reports
- `features/`: benchmarks of single features
- `components/`: parts of the engine in isolation, such as Raft or the worker pool
- `growth/` and `scaling/`: how cost grows with data size and cluster size
- `optimizer/`: the accuracy of predictions
- `peers/`: comparisons with other workflow engines

The modules at this level measure the whole engine, or hold the steps that benchmarks deploy.
"""
