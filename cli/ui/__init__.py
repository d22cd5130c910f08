"""Terminal output. Start with output.py.

output.py              tables, JSON, notes, and the live display of an execution
hints.py               adjusts suggested commands so that they can be pasted
wait_notices.py        explains why a command is waiting
"""
