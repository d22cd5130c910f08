"""Marks that are kept beside a workflow, the way of its classes, and sealing executions from before the marks.

ways.py, views.py, checking.py   classes through a workflow and its sub-workflows; whether marks fit it
resealing.py                     older executions, on the node that is asked: read this first
older.py, recipes.py             at the leader: which these are, and which classes their values get
records.py, values.py            sealing one record; subjects.py: whom it is about
leftovers.py                     dropping the payloads that they had before
"""

STABLE_ID = "marks"
