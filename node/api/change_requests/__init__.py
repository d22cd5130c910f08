"""The server's support for API calls that need a second person's approval.

Start with `capture.py`, which captures a call. `body_classification.py` finds the data to encrypt while it waits, and
`replay.py` presents it to its handler after approval.
"""
