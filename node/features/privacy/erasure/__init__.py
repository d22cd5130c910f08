"""Retention and erasure of personal data: data classes, legal holds, erasures and their receipts.

Read `rows.py` first, then `state.py`, whose commands make all decisions. The leader only looks for commands to propose
(`driver.py`, `retention.py`, `legal_hold_payloads.py`), so a new leader continues wherever the previous one stopped.
"""
