"""Rows leave and come: export, foreign logs, and the files for a copy elsewhere.

exporting.py, xes_writing.py, ocel_writing.py    the tables become a file, in a reader
xes_reading.py, cases.py, importing.py           a foreign log becomes a part, in a reader
state.py, logs.py                                which logs there are, and how each voter gets them
"""
