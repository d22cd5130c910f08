"""The workflow registry: versions, labels, canary releases and compatibility checks.

Start with registry.py, and then label_moves.py.
"""
