"""Reports for auditors: what the audit log and the state show of a period, by the controls of a standard.

Read checks.py first: the one table. of_log.py and of_state.py answer its checks, making.py drives them at the leader,
report.py puts the answers together, and folder.py makes signed files of that.
"""
