"""Any moment of an execution, computed from its recording (docs/adr/0054-record-and-compute.md).

`source.py` is what that takes; `player.py` applies its moves again, by the run rule itself; `timeline.py` does so once
from the first to the last, holds the stored history against it, and finds its way back to any event.
`forking/` makes a new execution of any of them.
`booking.py` gives each result and round its event, in a `ledger.py`; `sight.py` is what a step sees there, with
`shared.py`. `moment.py` shows an event (`standing.py`, `long_views.py`, `changes.py`, `step_values.py`), and
`evaluating.py` an expression at it; `answers.py` is what they give.
`jobs.py` is what may be asked of that, and `process/` where it is answered.
`origins/` says where a value came from.
"""
