"""Workload identity: SPIFFE tokens and certificates for steps, signed by the leader.

Start with `background.py`, which receives a step's request from the access broker. On the leader, `signer.py` checks
that the attempt runs on that node and is authorized, and signs with `private_keys.py`. `key_manager.py` stores the keys
on the voters' disks (`keyring.py`) and rotates them (`rotation.py`). `api.py` serves the public `documents.py` to
verifiers.

Only public keys are replicated (`state.py`). See docs/internals/adr/0038-workload-identity.md for the reasons.
"""

STABLE_ID = "step_names"
