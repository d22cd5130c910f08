"""Makes the nodes act as one engine: membership, leadership, and request forwarding from any node.

Start with `leader_watch.py`, which tracks the leader, and `rpc/forwarding.py`, which sends requests to it.

    rpc/          requests to the leader: queries, mutations, retries and deduplication
    membership/   peer discovery, and the autopilot that chooses the voters
    pki/          certificate signing, and rotation of the CA and the gossip keys
    payloads/     values that are too large for the Raft log

`admin.py` defines the administration interface, and `control.py` implements it. `vault_rows.py` caches each tenant's
keys and secrets, and `vault_manager.py` decrypts them. `background.py` has the base class for the background services
of features, which can also choose the voters (`membership/voter_policy.py`) and route reads (`topology.py`).
"""
