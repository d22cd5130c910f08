"""`thaiyyal-node dap`: the Debug Adapter Protocol, by which an editor steps through executions (docs/editor.md).

`session.py` is one conversation, over `framing.py` and `editor.py`. Its first request chooses what it is:

    launching.py   a replay. `stops.py` has its places, `moving.py` where an order leads, `looking.py` what is seen
                   there, `marks.py` in which text; `stepping_in.py` starts `debuggee.py` for a Python function
    attaching.py   breakpoints of a cluster, which `leases.py` keeps alive; `holds.py` is a step that they hold
    relay.py       the session of that Python function, which is handed through to debugpy

`lines.py` tells the steps of a file by their lines, and `variables.py` shows values.
"""
