"""The implementation of the clients. Programs import them from `thaiyyal.client`.

Start with `async_client.py` (`Client`). `sync_client.py` wraps it as `SyncClient`, and `sub_apis.py` loads attributes
such as `client.audit` on first use.
"""
