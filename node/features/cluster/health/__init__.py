"""The health check of every member, for `doctor` and the console's status light.

Start with `problems.py`, which has the rules. `background.py` collects the members' reports.
"""
