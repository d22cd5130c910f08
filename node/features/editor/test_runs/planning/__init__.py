"""Trying a drawing: what one of its steps sees, what an expression gives there, and definitions that run a part of it.

A drawing is a workflow that may be unfinished (`drawing.py`). `known.py` says which value each of its steps has: a
pinned one, that of a run (`runs.py`), or one computed on the spot. `sight.py` shows those, `derive.py` makes the
definition of a trial, and `given.py` is the little that the engine knows of trials. A trial on a sample is made by
`sampling.py` of a whole workflow and one of `samples.py`; its steps are `sampled.py`, and `verdicts.py` judges it. No
I/O is done here, and nothing bounds the time of an expression: who calls does that (node/features/trials/).
"""
