"""Authorization of callers, and the extension point that guards encrypted values.

Start with authorizer.py for access rules, or value_guard.py for encrypted values.
"""
