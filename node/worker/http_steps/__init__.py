"""The HTTP client for `http` steps.

Read `client.py` first. `lazy_client.py` creates it on demand and connects it to the access broker. `content_codings.py`
decompresses responses. `proxies.py` and `clients_file.py` read `--http-proxy` and `--http-clients`.
"""
