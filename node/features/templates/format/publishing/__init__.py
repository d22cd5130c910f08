"""Turns a workflow into a template that is safe to share. This package does no I/O.

Start with `checks.py`, which finds the problems that block publication. It scans every string (`fragments.py`) for
secrets (`secrets.py`) and private addresses (`addresses.py`). `proposals.py` suggests parameters, `execution_sample.py`
builds a sample from an execution, and `draft.py` produces the template files from both.
"""
