"""The writes that running something again would send, and the checks that require the caller's consent for them.

- `report.py` lists in-doubt writes, and the writes that a retry would send.
- `resent.py` checks retries and redrives, which keep their idempotency keys.
- `repeated.py` checks forks, resent deliveries and edited inputs, which get new keys, and a retry after a fork.
- `sent.py` finds the writes that an execution, its children and its forks may have sent.
"""
