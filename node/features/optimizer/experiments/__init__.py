"""Experiments: trying suggestions in an ordinary canary release.

Each stage of the release also waits for the analytics data to support the predicted improvement. Read `monitor.py`
first. `evaluation.py` has the statistics, and `auto_mode.py` starts experiments automatically.
"""
