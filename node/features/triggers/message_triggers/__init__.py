"""Schedules that the messages of a package's trigger start: one message, one execution (ADR 0050).

Read `ledger.py` first: it has the protocol. `rows.py` and `state.py` replicate it. The leader (`office.py`) gives each
partition to a node (`holders.py`), where `reader.py` reads it.
"""
