"""The leader's communication with workers: sessions, leases, tasks, heartbeats and reports.

Start with remote_workers.py. takeover.py covers a change of leader, and reports.py turns outcomes into commands.
"""
