"""Authorization of callers, and protection of classified data.

Start with authorizer.py for access rules, or classification.py and key_release.py for encrypted values.
"""
