"""Streams: the values that steps and workflow functions pass to `ctx.emit`, for readers that follow them live.

    stream.py      the rules for one execution's stream: offsets, repetitions, resets and its limit; read this first
    sequencer.py   the leader's part: it orders the values, stores them on the voters, and wakes the readers
    background.py  sends the values of this node's runners to the leader
    api.py         the server-sent events

Streams are not part of the replicated state. They are stored as step logs under a key of their own, so retention, legal
holds, erasure, backups and tenant moves treat both alike.
"""
