"""Payloads: values that are too large for the Raft log, and are stored as chunks on the voters' disks.

Start with `service.py`, which stores and replicates them, and `engine.py`, which moves values between API requests and
payloads. `pool.py` does the same for tasks.

`value_crypto.py`, `value_transform.py` and `masking.py` encrypt, decrypt and mask values on the API node.
"""
