"""The workflow registry: versions, labels and compatibility checks.

Start with registry.py, and then label_moves.py.
"""
