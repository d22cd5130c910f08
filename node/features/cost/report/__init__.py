"""Cost reports and the FOCUS export.

Start with `api.py`.
"""
