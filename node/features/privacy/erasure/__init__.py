"""How long marked data is kept: classes and their times, holds, erasures and their receipts.

Read rows.py first, then state.py, where all is decided. The leader only looks for what to propose (erasing.py,
retention.py, held_payloads.py), so the next one goes on wherever it stopped.
"""
