"""Regions: where the nodes are, whether the cluster survives the loss of one, drains and failover drills.

Read `api.py` first. `extension.py` connects the feature to the coordinator, and `background.py` to the rest of a node.

    autopilot/    placement of the voters and the leader
    scheduling/   placement of tasks
    local_reads/  reads from a replica in the caller's region
    payloads/     copies and relays of large values
    drills/       failover drills
    overview/     the status report

`rows.py` holds the tables, `latency.py` measures round trips, and `member_sites.py` validates the sites of members.
"""
