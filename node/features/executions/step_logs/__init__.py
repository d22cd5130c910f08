"""Step logs: the output and log records of steps, stored separately from the history.

    lines.py       the line type and the messages between nodes; read this first
    background.py  sends lines from this node's runners to the voters, and collects them for readers
    store.py       a voter's `logs.db`, with a size limit for each execution and in total
    gaps.py        the reasons why lines may be missing
    backup.py      restores step logs from a backup

Step logs are not part of the replicated state. Lines go from the worker to the leader and then to the other voters,
separately from results. A line can be lost if its node dies just before sending it. Nothing else depends on them.
"""
