"""Issues node certificates, distributes trust data, and rotates the CA and the gossip keys.

Start with `trust_manager.py`, which connects the components. `certificate_signer.py` signs certificates, and
`trust_follower.py` syncs each node from the leader. `rotation_controller.py` drives rotations by the rules in
`rotation.py`. `trust_wire.py` has the messages. Certificate formats and storage are in node/identity.
"""
