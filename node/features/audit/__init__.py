"""The audit log and its consumers.

Read `log/` first.

log/         search, archives, time stamps and verification of the hash chain
storage/     segment files, and the reader through which all features access the log
events/      records of events that no caller caused, such as changed settings
moves/       records that a tenant has brought from another partition
streams/     delivery of records to a SIEM
compliance/  reports for auditors
"""
