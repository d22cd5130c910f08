"""Failover drills: a region is isolated as if it were lost, and then rejoins.

An isolated node is called silent. Read `phases.py` first, and then `protocol.py`. `controller.py` is the leader's side,
and `participant.py` runs on every node.
"""
