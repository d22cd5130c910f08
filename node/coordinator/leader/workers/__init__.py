"""The leader's communication with workers: sessions, leases, tasks, heartbeats and reports.

Start with remote_workers.py. takeover.py covers a change of leader, and reports.py turns outcomes into commands.
early_turns.py lets one commit carry a call's result and the next turn of its workflow function.

remote_workers.py admits workers and declares them lost. It builds on:

    sessions.py          the sessions of the current term, and their timeouts
    lease_renewal.py     worker heartbeats and their acknowledgement
    outcome_receiver.py  outcome batches and their acknowledgement
    member_recorder.py   the MemberUp and MemberDown commands
    departures.py        the deadlines of leaving workers
"""
