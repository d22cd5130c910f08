"""Places the voters and the leader so that a multi-region cluster survives the loss of a region.

Start with `region_autopilot.py`, which makes the decisions, using `voter_placement.py`, `leader_placement.py` and
`survival.py`. `planner.py` collects its inputs: latencies (`latency.py`) and the home region (`home.py`,
`start_counter.py`).

`resilience_report.py` explains to operators what is missing. `simulated_partition.py` isolates a region during a drill.
"""
