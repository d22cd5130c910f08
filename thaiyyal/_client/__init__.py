"""The implementation of the clients. Programs import them from `thaiyyal.client`.

Start with `async_client.py` (`Client`). `blocking.py` runs it in a thread for the generated `SyncClient`, and
`sub_apis.py` loads attributes such as `client.audit` on first use.
"""
