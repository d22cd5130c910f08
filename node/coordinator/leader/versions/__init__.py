"""The workflow registry: versions, labels and compatibility checks.

Start with registry.py.
"""
