"""What steps print and log, kept beside the history.

    lines.py      a line, and what nodes say to each other of lines
    store.py      `logs.db` of a node that holds the log: bounded for each execution and in all
    gaps.py       the reasons why lines may be missing
    backup.py     the restore of step logs from a backup
    background.py from the runners of this node to the voters, and back to whoever asks

Not part of the replicated state: lines go from the worker to the leader, and from there to the other voters, off the
path of results. A line may be lost when its node dies in the moment before it is sent; nothing else depends on it.
"""
