"""Classes of data: what a workflow marks, and the way that each class takes through its steps.

written.py reads `class` and `subject`, reads.py says what each step can see, way.py puts the two together. Nothing here
seals: runners do, by what reads.py says (ADR 0043).
"""
