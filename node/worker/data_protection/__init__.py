"""Decrypts the inputs of a task, and redacts and encrypts everything that leaves its runner.

Read `task_access.py` first. `redaction.py` removes secrets, and `result_encryption.py` encrypts results.
`classification.py` tracks personal data through a task, and `text_parts.py` finds it inside messages.
"""
