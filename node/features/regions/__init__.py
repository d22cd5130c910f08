"""Regions: where the nodes are, whether the cluster survives the loss of one, drains and failover drills.

Read `api.py` first. `overview/` builds the status report, and `drills/` runs drills.
"""
