"""The `doctor --chaos` self-test, which injects faults into a temporary local cluster. Start with faults.py.

    faults.py    the sequence of faults, and the report
    cluster.py   the node processes: three voters and one worker
    network.py   an in-process proxy between the nodes, which can partition them
    load.py      the client workload, and the checks on its results
    steps.py     a step with a countable side effect, which runs on the nodes

The test touches no other cluster, and removes everything when it ends.
"""
