"""Conformance tests, which check this engine against the recorded results of the original engine.

Read `cases.py` first, which loads the recordings. `compare.py` defines when results are equal, and `exceptions.py`
lists all deliberate differences.

Cases run in three ways. `local.py` runs them in this process, either with a task boundary after every step or segment
by segment like a cluster. `api.py` sends them to a running node. `run.py` is the command:

    python -m tests.conformance.run [--family NAME] [--way steps|segments] [--api URL]
"""
