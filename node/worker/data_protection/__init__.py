"""Decrypts the inputs of a task, and redacts and encrypts everything that leaves its runner.

Read `task_access.py` first. `redaction.py` removes secrets, and `result_encryption.py` encrypts results.
`task_transform.py` is the extension point for executions that have their own keys.
"""
