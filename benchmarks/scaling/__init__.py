"""Estimates how a cluster would scale beyond one Raft group (see docs/concepts/scaling.md).

`measurement.py` measures real costs, and `simulation.py` extrapolates from them. Start with `__main__.py`.
"""
