"""Cost reports by tenant, workflow and day, budgets, right-sizing advice and the FOCUS export.

Start with `pricing.py`, which turns the resources that steps occupy into amounts of money.
"""
