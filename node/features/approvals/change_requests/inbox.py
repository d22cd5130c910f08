"""Reads pages of a caller's change requests and approvals."""

from __future__ import annotations

from base64 import b64decode, urlsafe_b64encode
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta

from node.api.call import Call
from node.api.responses.problems import invalid_query
from node.features.approvals.change_requests.queries import (
    PAGE_SIZE,
    ListChangeRequests,
    ListInvolvedApprovals,
    ListPendingApprovals,
)
from node.features.approvals.change_requests.render import (
    ApprovalInbox,
    ChangeRequestResponse,
    WaitingApproval,
)
from node.schema.feature_levels import LEVEL_0_24
from node.schema.pages import Page

_Number = Annotated[int, Meta(ge=0, le=1 << 53)]


class _Cursor(NamedTuple):
    """The last item that was returned from each list, or None for a list that has ended."""

    request: _Number | None = None
    approval: tuple[_Number, tuple[_Number, ...], str] | None = None


async def read_inbox(call: Call, *, all: bool, limit: int, cursor: str | None) -> ApprovalInbox:
    """Return up to `limit` change requests and up to `limit` approvals."""
    after = _parse_cursor(cursor) if cursor else _Cursor()
    requests, approvals = [], []
    if not cursor or after.request is not None:
        requests = await call.call_leader(ListChangeRequests(all, limit + 1, after.request))
    if not cursor or after.approval is not None:
        approvals = await call.call_leader(ListPendingApprovals(limit + 1, after.approval))
    last = _Cursor(
        requests[limit - 1].number if len(requests) > limit else None,
        approvals[limit - 1].position if len(approvals) > limit else None,
    )
    is_truncated = last != _Cursor()
    next_cursor = _cursor_text(last) if is_truncated else None
    if call.node.level() < LEVEL_0_24:  # An older leader ignores the limit and the position.
        is_truncated, next_cursor = is_truncated or PAGE_SIZE in (len(requests), len(approvals)), None
    return ApprovalInbox(
        list(map(ChangeRequestResponse.summary, requests[:limit])),
        list(map(WaitingApproval.of, approvals[:limit])),
        is_truncated,
        next_cursor,
    )


async def read_involved_approvals(
    call: Call, *, all: bool, limit: int, cursor: str | None
) -> Page[WaitingApproval]:
    """Return up to `limit` approvals that the caller has requested or is an approver of."""
    call.check_level(LEVEL_0_24, "lists of requested and closed approvals")
    after = _parse_cursor(cursor).approval if cursor else None
    found = await call.call_leader(ListInvolvedApprovals(all, limit, after))
    next_cursor = _cursor_text(_Cursor(approval=found.after)) if found.after else None
    return Page(list(map(WaitingApproval.of, found.approvals)), next_cursor)


def _cursor_text(cursor: _Cursor) -> str:
    return urlsafe_b64encode(msgspec.json.encode(cursor)).decode().rstrip("=")


def _parse_cursor(text: str) -> _Cursor:
    try:
        return msgspec.json.decode(b64decode(text, b"-_", padded=False, ignorechars=b""), type=_Cursor)
    except ValueError, msgspec.DecodeError:
        raise invalid_query("cursor", "must be the `cursor` of the previous page") from None
