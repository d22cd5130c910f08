"""Trials on samples (workflow/trials/sampling.py), for the features that start them and for commands.

`local.py` runs one in this process. `trying.py` starts one on a cluster, and `judging.py` reads there from its
recording what it has come to. `endings.py` is what both make of the execution.
"""
