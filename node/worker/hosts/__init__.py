"""Hosts: the processes in which the code of step packages runs, one for each version and tenant.

    runner (in_runner.py) ──► node (tasks.py) ──► host.py ──► the program in thaiyyal/host/
    features ──► hosts.py: describe, test, read a trigger (operations.py) ──┘

`terms.py` has what features give and get. `places.py` decides which hosts live, `process.py` starts one,
`reaching.py` answers where its connections may go, and `strays.py` finds their secrets in the calls of others. A host
is trusted no more than a runner. Everything but `in_runner.py` runs on the node's event loop.
"""
