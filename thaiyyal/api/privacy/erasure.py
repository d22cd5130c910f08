"""`client.erasure`: data classes, retention, legal holds and the erasure of personal data.

For example:

    erasure = await client.erasure.erase("ann@example.org", why="request of 3 March", now=True)
    receipt = (await client.erasure.wait(erasure.id, timeout_s=60)).receipt
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all, json_key, lenient
from thaiyyal._transport.paging import page_query

_SCAN_TIMEOUT_S: Final = 120.0
"""The extra response time for requests that may scan millions of rows."""


@lenient
@dataclass(frozen=True, slots=True)
class DataClass:
    """A data class and its retention rule.

    `retention_s` is the retention time after an execution ends. None retains the data as long as the history.
    `may_read` says whether the caller may see values of this class.
    """

    name: str
    about: str
    retention_s: float | None = field(metadata=json_key("keep_s"))
    needs_reason: bool
    built_in: bool
    may_read: bool


@lenient
@dataclass(frozen=True, slots=True)
class LegalHold:
    """A legal hold. `kind` is `subject`, `workflow` or `execution`. A subject's name is never stored."""

    name: str
    kind: str
    workflow: str | None
    execution: str | None
    why: str
    by: str
    at: str


@lenient
@dataclass(frozen=True, slots=True)
class ErasureCounts:
    """The number of executions, loop items and key-value entries that an erasure covers.

    `shared` counts those that also concern other people. `hosts` lists where classified values were sent.
    """

    executions: int
    items: int
    values: int
    shared: int
    classes: Sequence[str]
    hosts: Sequence[str]
    more_hosts: bool


@lenient
@dataclass(frozen=True, slots=True)
class ErasurePreview:
    """The effects that an erasure would have.

    `shared` lists the first 100 entries that also concern other people, each with `execution` and `workflow_id`, or
    with `key`.
    """

    found: ErasureCounts
    live: int
    on_legal_hold: int = field(metadata=json_key("held"))
    legal_holds: Sequence[str] = field(metadata=json_key("holds"))
    shared: Sequence[Mapping[str, str | None]]
    fingerprint: str


@lenient
@dataclass(frozen=True, slots=True)
class ErasureBlocker:
    """A condition that an erasure or scrub is waiting for.

    `kind` is `holds`, `executions`, `shared`, `scrub`, `voters`, `disk` or `away`. `names` lists the legal holds or
    nodes involved.
    """

    kind: str
    text: str
    names: Sequence[str]
    until: str | None


@lenient
@dataclass(frozen=True, slots=True)
class Erasure:
    """The erasure of one data subject's data.

    `status` is `erasing`, `waiting`, `held`, `scrubbing`, `done` or `withdrawn`. `receipt` is set once it is done, but
    never in lists.
    """

    id: str
    status: str
    why: str
    by: str
    now: bool
    shared: bool
    requested_at: str = field(metadata=json_key("asked_at"))
    erased_at: str | None
    ended_at: str | None
    erased: ErasureCounts
    terminated: int
    waits_for: tuple[ErasureBlocker, ...]
    overdue: bool
    may_withdraw: bool
    receipt: Mapping[str, Any] | None


@lenient
@dataclass(frozen=True, slots=True)
class Scrub:
    """The last scrub of the voters' disks."""

    number: int
    started_at: str | None = field(metadata=json_key("begun_at"))
    next_at: str | None
    waits_for: tuple[ErasureBlocker, ...]


class ErasureCalls:
    """The methods of `client.erasure`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._call = connection.call

    async def classes(self) -> tuple[DataClass, ...]:
        """List the data classes, including the built-in ones, sorted by name."""
        return decode_all(DataClass, (await self._call("GET", "/v1/data/classes"))["items"])

    async def put_class(
        self,
        name: str,
        *,
        retention_s: float | None = None,
        needs_reason: bool = False,
        about: str = "",
        erase_expired: bool = False,
    ) -> DataClass:
        """Create a data class, or replace all of its settings.

        If a shorter `retention_s` would erase data now, the call fails with `consent_required` unless you pass
        `erase_expired`.
        """
        body = {
            "keep_s": retention_s,
            "needs_reason": needs_reason,
            "about": about,
            **consent(erase_expired=erase_expired),
        }
        return decode(
            DataClass, await self._call("PUT", _path("classes", name), body=body, answer_s=_SCAN_TIMEOUT_S)
        )

    async def would_expire(self, name: str, *, retention_s: float | None) -> tuple[int, int]:
        """Count the executions and key-value entries whose data of this class would expire now under `retention_s`."""
        body = {"keep_s": retention_s, "dry_run": True}
        expiring = (await self._call("PUT", _path("classes", name), body=body, answer_s=_SCAN_TIMEOUT_S))[
            "goes"
        ]
        return expiring["executions"], expiring["values"]

    async def delete_class(self, name: str) -> None:
        """Delete a data class. This fails with `conflict` while a registered workflow uses it."""
        await self._call("DELETE", _path("classes", name))

    async def legal_holds(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[LegalHold, ...], str | None]:
        """Return a page of legal holds, sorted by name, and the cursor for the next page."""
        page = await self._call("GET", "/v1/data/holds", query=page_query(limit, cursor or None))
        return decode_all(LegalHold, page["items"]), page["cursor"]

    async def put_legal_hold(
        self,
        name: str,
        *,
        why: str,
        subject: str | None = None,
        workflow: str | None = None,
        execution: str | None = None,
    ) -> LegalHold:
        """Place a legal hold on one `subject`, `workflow` or `execution`.

        `name` and `why` are stored, so they must not contain the subject.
        """
        body = {"why": why, "subject": subject, "workflow": workflow, "execution": execution}
        return decode(LegalHold, await self._call("PUT", _path("holds", name), body=body))

    async def delete_legal_hold(self, name: str) -> None:
        """Release a legal hold. Data that only this hold was retaining is deleted permanently."""
        await self._call("DELETE", _path("holds", name))

    async def preview(self, subject: str) -> ErasurePreview:
        """Report what `erase` would do, without changing anything."""
        body = {"subject": subject, "dry_run": True}
        response = await self._call("POST", "/v1/data/erasures", body=body, answer_s=_SCAN_TIMEOUT_S)
        return decode(ErasurePreview, response)

    async def erase(self, subject: str, *, why: str, now: bool = False, shared: bool = False) -> Erasure:
        """Start erasing a data subject's data. The erasure continues in the background.

        `now` terminates live executions and scrubs the disks immediately. Without `shared`, the call fails with
        `data_shared` if it would also erase other people's data.
        """
        body = {"subject": subject, "why": why, "now": now, "shared": shared}
        return decode(
            Erasure, await self._call("POST", "/v1/data/erasures", body=body, answer_s=_SCAN_TIMEOUT_S)
        )

    async def get(self, erasure_id: str) -> Erasure:
        """Return an erasure, including its receipt once it is done."""
        return decode(Erasure, await self._call("GET", _path("erasures", erasure_id)))

    async def wait(self, erasure_id: str, *, timeout_s: float | None = None) -> Erasure:
        """Wait until an erasure is done or withdrawn. On timeout, raise a `TimeoutError` that lists the blockers."""
        started = time.monotonic()
        while (erasure := await self.get(erasure_id)).ended_at is None:
            waited_s = time.monotonic() - started
            if timeout_s is not None and waited_s >= timeout_s:
                waits = "".join(f"; it is waiting for {each.text}" for each in erasure.waits_for)
                raise TimeoutError(f"{erasure.id} is still {erasure.status} after {timeout_s:g} s{waits}")
            await asyncio.sleep(min(0.1 + waited_s / 20, 10.0))
        return erasure

    async def list(
        self, *, only_open: bool = False, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Erasure, ...], str | None]:
        """Return a page of erasures, newest first, and the cursor for the next page."""
        query = page_query(limit, cursor or None) | ({"open": "1"} if only_open else {})
        page = await self._call("GET", "/v1/data/erasures", query=query)
        return decode_all(Erasure, page["items"]), page["cursor"]

    async def withdraw(self, erasure_id: str) -> Erasure:
        """Withdraw an erasure. This fails with `conflict` once it has erased or terminated anything."""
        return decode(Erasure, await self._call("POST", f"{_path('erasures', erasure_id)}/withdraw"))

    async def expedite(self, erasure_id: str) -> Erasure:
        """Terminate the executions that an erasure is waiting for, as `erase(now=True)` does."""
        return decode(Erasure, await self._call("POST", f"{_path('erasures', erasure_id)}/expedite"))

    async def scrub(self) -> Scrub:
        """Start removing erased and replaced data from every voter's disk, in the background."""
        response = await self._call("POST", "/v1/data:scrub")
        return decode(Scrub, response)

    async def last_scrub(self) -> Scrub:
        """Return the most recent scrub, and the nodes that it is waiting for."""
        response = await self._call("GET", "/v1/data:scrub")
        return decode(Scrub, response)


def _path(kind: str, name: str) -> str:
    return f"/v1/data/{kind}/{quote(name, safe='')}"
