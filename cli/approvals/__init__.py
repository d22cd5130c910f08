"""The `approvals` commands, for change requests and approval steps. Start with commands/approvals.py.

change_request_output.py   summaries and diffs of change requests
forms.py                   prints an approval's form and submits the answer
"""
