"""Features through which people approve workflow steps and API calls.

- `change_requests/` implements four-eyes approval of API calls, and lists pending approvals. Start here.
- `conversations/` lets an approver delegate an approval, or ask its initiator for information.
- `signed_links/` serves the URLs that send a signal or decide an approval without a login.
"""
