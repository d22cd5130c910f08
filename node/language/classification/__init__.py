"""Data classification: which data a workflow classifies, and how data classes propagate through its steps.

Start with `declarations.py`, which parses `class` and `subject`. `reads.py` determines what each step can read, and
`propagation.py` combines the two. Nothing is encrypted here. Runners do that, based on `reads.py` (ADR 0043).
"""
