"""Measures how cost grows with size, fits a power law to the results, and plots them.

`__main__.py` is the command, and `points.py` lists the measurements. Each point runs in its own process, so that its
memory is measured in isolation and a failure or timeout does not affect the others.
"""
