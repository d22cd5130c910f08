"""Any moment of an execution, computed from its recording (docs/adr/0054-record-and-compute.md).

`source.py` is what that takes; `player.py` applies its moves again, by the run rule itself; `timeline.py` does so once
from the first to the last, holds the stored history against it, and finds its way back to any event.
`forking/` makes a new execution of any of them.
`jobs.py` is what may be asked of that, and `process/` where it is answered.
`origins/` says where a value came from.
"""
