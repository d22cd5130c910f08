"""The handlers through which a workflow function serves queries, updates and signals.

declared.py      finds the handlers and their types in the source
side_effects.py  finds the statements of a handler that can change the function's state
intake.py        takes the waiting messages, and takes back a rejected update
running.py       starts handlers, and collects their replies
conditions.py    `ctx.wait_until`
hold.py          delays the end of a function until its handlers have their results
queries.py       answers queries from a separate copy of the function
"""
