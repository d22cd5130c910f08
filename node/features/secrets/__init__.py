"""Tenant secrets, stored in the cluster or linked to an external secret store, and their encryption keys.

Read `api.py` first. `background.py` fetches linked secrets for steps, using `fetcher.py` and `outages.py`. `store.py`
defines the interface that `file_store.py`, `command_store.py` and `vault_store.py` implement.
"""
