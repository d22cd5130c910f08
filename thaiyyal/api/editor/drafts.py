"""`client.drafts`: the unsaved workflows of the console's editor.

For example:

    for draft in await client.drafts.list():
        workflow = (await client.drafts.get(draft.id)).workflow
"""

from __future__ import annotations

from thaiyyal._generated.editor_drafts import Draft as Draft
from thaiyyal._generated.editor_drafts import DraftRequests
from thaiyyal._transport.connection import ClusterConnection


class DraftCalls(DraftRequests):
    """The methods of `client.drafts`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection
