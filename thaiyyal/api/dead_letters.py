"""`client.dead_letters`: inspects, redrives and purges the dead-letter queue.

    async with Client("10.0.0.1:7410") as client:
        for group in await client.dead_letters.groups(queue="payments"):
            print(group.count, group.message)
        changes = await client.dead_letters.redrive_all(fingerprint=group.fingerprint)

The filters are `queue`, `workflow`, `step`, `code`, `fingerprint`, `tenant`, `kind`, `execution`, `older_than_s`,
`newer_than_s` and `up_to`.

An action on one dead letter is retried only if the error shows that nothing happened. A bulk action is retried with the
`up_to` of its first attempt, so it never affects newer dead letters.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote, urlencode

from thaiyyal._generated.dead_letters import DeadLetter as DeadLetter
from thaiyyal._generated.dead_letters import DeadLetterGroup as DeadLetterGroup
from thaiyyal._generated.dead_letters import DeadLetterRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import computed, decode, decode_all
from thaiyyal._transport.paging import Listing, get_pages, page_query
from thaiyyal._transport.payloads import upload_if_large
from thaiyyal.models import Execution, parse_execution

_UNSET: Final = object()
# The node responds to a bulk action only when it has finished.
_bulk_timeout_s: Final = 600.0


@dataclass(frozen=True, slots=True)
class DeadLetterBulkResult:
    """The number of dead letters that a bulk action `matched` and changed (`done`), with a `sample` of them."""

    matched: int
    done: int
    up_to: str
    dry_run: bool
    sample: tuple[DeadLetter, ...] = field(metadata=computed(lambda item: item.get("sample", ())))


class DeadLetterCalls(DeadLetterRequests):
    """The methods of `client.dead_letters`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(
        self, *, limit: int = 50, cursor: str | None = None, **filters: Any
    ) -> tuple[tuple[DeadLetter, ...], str | None]:
        """Return a page of dead letters, newest first, and the cursor for the next page."""
        query = _query(filters) | page_query(limit, cursor)
        response = await self._connection.call("GET", "/v1/dead-letters", query=query)
        return decode_all(DeadLetter, response["dead_letters"]), response["cursor"]

    async def groups(self, *, limit: int = 100, **filters: Any) -> Listing[DeadLetterGroup]:
        """Group dead letters by similar failures, largest first. The result's `truncated` is true if there are more."""
        query = _query(filters) | {"limit": str(limit)}
        response = await self._connection.call("GET", "/v1/dead-letters:groups", query=query)
        groups = decode_all(DeadLetterGroup, response["groups"])
        return Listing(groups, response["groups_total"] > len(groups))

    async def redrive(
        self,
        letter_id: str,
        *,
        input: Any = _UNSET,
        resend_unknown: bool = False,
        repeat_writes: bool = False,
    ) -> Execution:
        """Retry the step of a dead letter with a fresh attempt count. `input` replaces the step's input.

        An in-doubt write keeps its idempotency key, and needs `resend_unknown` unless it is repeatable. An edited input
        gets a new key, and needs `repeat_writes` if a write may have taken effect. Without them, the error is
        `consent_required`. It is `conflict` if the input cannot be edited, or if a loop could repeat its writes.
        """
        body = {} if input is _UNSET else {"input": await upload_if_large(self._connection, input)}
        body |= consent(resend_unknown=resend_unknown, repeat_writes=repeat_writes)
        return await self._change(letter_id, "redrive", body or None)

    async def resolve(self, letter_id: str, value: Any) -> Execution:
        """Continue the execution with `value` as the result of the failed step."""
        return await self._change(
            letter_id, "resolve", {"value": await upload_if_large(self._connection, value)}
        )

    async def redrive_all(
        self, *, all: bool = False, dry_run: bool = False, resend_unknown: bool = False, **filters: Any
    ) -> DeadLetterBulkResult:
        """Redrive all dead letters that match now. Without a filter, `all` must be true.

        If one of them needs `resend_unknown` (see `redrive`) and you do not pass it, none is redriven.
        """
        return await self._change_all(
            "redrive", filters | consent(resend_unknown=resend_unknown), all=all, dry_run=dry_run
        )

    async def purge_all(
        self, *, all: bool = False, dry_run: bool = False, **filters: Any
    ) -> DeadLetterBulkResult:
        """Purge all dead letters that match now. Without a filter, `all` must be true."""
        return await self._change_all("purge", filters, all=all, dry_run=dry_run)

    async def export(self, *, inputs: bool = False, **filters: Any) -> AsyncIterator[DeadLetter]:
        """Stream all matching dead letters, newest first."""
        query = _query(filters) | ({"inputs": "1"} if inputs else {})
        path = "/v1/dead-letters:export" + (f"?{urlencode(query)}" if query else "")
        rest = b""
        async for part in self._connection.parts(path):
            *lines, rest = (rest + part).split(b"\n")
            for line in lines:
                yield decode(DeadLetter, json.loads(line))

    async def _export_by_page(self, *, inputs: bool, **filters: Any) -> AsyncIterator[DeadLetter]:
        """Implement the blocking `export`, which holds no response open while its caller handles an item."""
        async for page in get_pages(self._connection, "/v1/dead-letters", _query(filters) | {"limit": "200"}):
            for letter in decode_all(DeadLetter, page["dead_letters"]):
                yield await self.get(letter.id, inputs=True) if inputs else letter

    async def _change(self, letter_id: str, action: str, body: Any) -> Execution:
        path = f"{_path(letter_id)}/{action}"
        return parse_execution(await self._connection.call("POST", path, body=body, repeatable=False))

    async def _change_all(
        self, action: str, filters: Mapping[str, Any], *, all: bool, dry_run: bool
    ) -> DeadLetterBulkResult:
        body = {name: value for name, value in filters.items() if value is not None} | {"all": all}
        path = f"/v1/dead-letters:{action}"
        if dry_run or "up_to" not in body:
            preview = await self._connection.call(
                "POST", path, body=body | {"dry_run": True}, answer_s=_bulk_timeout_s
            )
            if dry_run:
                return decode(DeadLetterBulkResult, preview)
            body["up_to"] = preview["up_to"]
        return decode(
            DeadLetterBulkResult,
            await self._connection.call("POST", path, body=body, answer_s=_bulk_timeout_s),
        )


def _query(filters: Mapping[str, Any]) -> dict[str, str]:
    return {name: str(value) for name, value in filters.items() if value is not None}


def _path(letter_id: str) -> str:
    return f"/v1/dead-letters/{quote(letter_id, safe='')}"
