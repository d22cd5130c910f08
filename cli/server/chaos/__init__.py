"""`doctor --chaos`: a throw-away cluster on this machine is broken on purpose, and what came of it is counted.

    faults.py    what happens in which order, and the report
    cluster.py   the node processes: three that vote, one that only works
    network.py   between them, in this process: it can cut two nodes off from each other
    load.py      what clients ask for meanwhile, and what is wrong with the answers
    steps.py     the step with an effect that can be counted; runs on the nodes

Nothing of it touches another cluster, and everything is gone at the end.
"""
