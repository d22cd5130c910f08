"""RFC 3161 timestamps, which prove that an audit segment existed at a given time.

Start with `timestamper.py`, the leader's background job. `tsa_client.py` calls the timestamp authority (TSA), and
`rfc3161.py` encodes and parses the messages.
"""
