"""Client calls for approval steps and change requests.

Start with `decisions.py` (`client.approvals`). `details.py` has the form and status of an approval, and
`change_requests.py` waits for calls that need approval.
"""
