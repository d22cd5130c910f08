"""A new execution from any event of another, and the forecast of what that will do: one computation makes both. Pure.

`job.py` is what the leader asks. `past.py` reads what the origin had behind it, by the ids of its steps; `flows.py`
says which steps of two definitions mean the same; `keeping.py` lays what may be kept into the scopes of the new plan,
and `shared.py` finds the variables that go with it; `forecast.py` tells people, and `sent.py` which writes the origin
has sent too. How the run rule goes on from such a record is in node/coordinator/run/brought.py.

Stored values are copied as they are. One is opened only to see which port it takes.
"""
