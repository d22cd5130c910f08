"""Terminal output. Start with output.py.

output.py              prints JSON, notes and tables
text.py                formats names, times, sizes and values
consoles.py            the Rich consoles; import them lazily, because Rich is slow to load
tables.py              the layout of tables on a terminal
statuses.py            the colours and symbols of statuses
execution_output.py    prints an execution and its steps
cleanup_output.py      describes compensations, `finally` steps and restarts
event_output.py        formats events
step_board.py          the live display of an execution
hints.py               adjusts suggested commands so that they can be pasted
wait_notices.py        explains why a command is waiting
"""
