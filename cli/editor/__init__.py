"""The `try` and `drafts` commands, for test runs and editor drafts.

Start with commands/test_step.py. sample_runs.py implements `run --samples`.
"""
