"""Calls that wait until others have agreed: part of the replicated state.

A request keeps the call as it came. When enough have agreed it is carried out, by whichever node comes to it: each
command that it leads to stands behind a `CarryOut` in the same entry of the log, which lets only one node through.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

WAITING, AGREED, DONE, EXPIRED = "waiting", "agreed", "done", "expired"
DUE_S: Final = 86_400.0
"""After what was urgent its agreement is due within so long."""
FINAL_STATUSES: Final = (DONE, "refused", "withdrawn", EXPIRED, "void")


class RequestLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`; replicated with the others (limits.py)."""

    waiting_max: int = 1_000
    """Maximum pending change requests per tenant. Further change requests are rejected."""
    ended_kept: int = 1_000
    """Finished change requests retained per tenant, to show who approved what. Older ones remain in the audit log."""
    waiting_bytes_max: int = 64 * 1024 * 1024
    """Maximum total size of a tenant's pending change requests, which every voter holds in memory. Further ones are
    rejected."""


class RequiredApproval(Struct, array_like=True, frozen=True):
    """A rule that asks for an agreement: so many of a group, or of `role:admin`."""

    rule: str
    needed: int
    who: str


class ChangeApproval(Struct, array_like=True, frozen=True):
    """Somebody has. `rules`: those that it counts for."""

    by: str
    names: tuple[str, ...]  # by all of which the same person is known
    rules: tuple[str, ...]
    at: float
    comment: str = ""
    is_inside: bool = False  # by a login that the cluster gives itself
    makes_tokens: bool = False  # and so may have made such a login
    of_cluster: bool = False  # an admin of all tenants, who may give roles for the cluster
    login: Caller | None = None  # with role and groups, as far as they are known: these are looked at again

    def may_be_same_person(self, other: ChangeApproval) -> bool:
        """Could both be one person?"""
        if not set(self.names).isdisjoint(other.names):
            return True
        return (self.makes_tokens and other.is_inside) or (other.makes_tokens and self.is_inside)


class ChangeRequest(Struct, array_like=True, frozen=True):
    """A call that waits, or waited. Belongs to its tenant; one that concerns the cluster to the tenant of who asked."""

    operation: str
    target: str  # path and query, as they came
    content_type: str
    body: bytes  # encoded, perhaps sealed
    caller: Caller  # with groups: rights are looked at again
    thing: str
    version: str  # of that thing then: if it is another one when all have agreed, they have agreed to something else
    asked: tuple[RequiredApproval, ...]
    key: str  # of its repetitions
    at: float
    until: float
    status: str = WAITING
    agreed: tuple[ChangeApproval, ...] = ()
    outcome: str = ""
    ended_at: float = 0.0
    urgent: str = ""  # why it is carried out before all have agreed; that is still due
    carrier: str = ""  # whose commands pass, as `Caller` has it
    headers: tuple[tuple[str, str], ...] = ()  # where `body` does not have them
    agreed_at: float = 0.0  # since then it may be carried out
    row: tuple[str, str] | None = None  # (table, name) of what it changes, both "" without one: versions.py
    is_sent_again: bool = (
        False  # by whoever asked, and not carried out for them: a secret is in it, or its answer
    )
    answer: bytes = b""  # what the call has answered, for whoever asked: encoded, perhaps sealed
    urgent_until: float = 0.0  # so long more of its kind may go, from when it is carried out
    encrypted_body: bytes = msgspec.field(
        default=b"", name="sealed"
    )  # `body` as it came, where that has masks: under a row of keys of the request's own

    @property
    def is_open(self) -> bool:
        """It waits for people, or for being carried out."""
        return self.status not in FINAL_STATUSES

    def is_over(self, now: float) -> bool:
        """It has ended, or has waited for too long."""
        return not self.is_open or (self.status == WAITING and not self.urgent and self.until <= now)

    def is_same(self, other: ChangeRequest) -> bool:
        """Is that call this one again? What came to nothing may be asked for anew, and so may what is sent again once
        it has had its effect."""
        if (self.key, self.caller.subject) != (other.key, other.caller.subject):
            return False
        if self.is_sent_again:
            return self.is_open and not self.was_executed
        return self.is_open or (self.status in (DONE, "refused") and other.at < self.ended_at + DUE_S)

    @property
    def was_executed(self) -> bool:
        """What was urgent waits on after that."""
        return self.status == DONE or (bool(self.urgent) and self.status != AGREED)

    def missing(self) -> tuple[RequiredApproval, ...]:
        """What is still asked for: how many more."""
        left = []
        for required in self.asked:
            count = sum(required.rule in approval.rules for approval in self.agreed)
            if count < required.needed:
                left.append(replace(required, needed=required.needed - count))
        return tuple(left)


RequestKey = tuple[str, int]
"""(tenant, number): people see rq-17."""


class ChangeRequests(Rows[RequestKey, ChangeRequest]):
    """Of all tenants, each with its own numbers."""

    __slots__ = ("_newest",)

    def __init__(self) -> None:
        super().__init__()
        self._newest: dict[str, int] = {}

    def load(self, rows: object) -> None:
        """See Rows."""
        super().load(rows)  # type: ignore[arg-type]
        for tenant, number in self:
            self._newest[tenant] = max(number, self._newest.get(tenant, 0))

    def add(self, tenant: str, request: ChangeRequest, limits: RequestLimits) -> int:
        """Its number; that of the same call, if it was kept already. Those whose time is over make room."""
        numbers = sorted(number for owner, number in self if owner == tenant)
        waiting, ended, size = 0, list[int](), 0
        for number in numbers:
            known = self[tenant, number]
            if known.status == WAITING and not known.urgent and known.until <= request.at:
                known = replace(known, status=EXPIRED, ended_at=known.until, body=b"")
                self[tenant, number] = known
            if known.is_same(request):
                return number
            if known.is_open:
                waiting, size = waiting + 1, size + len(known.body) + len(known.encrypted_body)
            elif (
                not known.encrypted_body
            ):  # else nothing would lead to its row of keys, which has to go first
                ended.append(number)
        if waiting >= limits.waiting_max:
            text = f"{waiting} calls wait for an agreement (limit {limits.waiting_max})"
            raise Refusal("overloaded", text, limit="requests.waiting_max")
        if size + len(request.body) + len(request.encrypted_body) > limits.waiting_bytes_max:
            text = f"calls that wait for an agreement hold {size} bytes (limit {limits.waiting_bytes_max})"
            raise Refusal("overloaded", text, limit="requests.waiting_bytes_max")
        for number in ended[: max(len(ended) - limits.ended_kept + 1, 0)]:
            del self[tenant, number]
        number = self._newest[tenant] = self._newest.get(tenant, 0) + 1
        self[tenant, number] = request
        return number

    def logins_of(self, subject: str) -> list[tuple[RequestKey, Caller]]:
        """Where somebody has asked for a call that is open, or agreed to one, and as whom."""
        return [
            (key, login)
            for key, request in self.items()
            if request.is_open
            for login in (request.caller, *(each.login for each in request.agreed))
            if login is not None and login.subject == subject
        ]

    def require_status(self, tenant: str, number: int, *statuses: str) -> ChangeRequest:
        """Raises Refusal for one that is in another."""
        request = self.get((tenant, number))
        if request is None:
            raise Refusal("not_found", f"there is no request rq-{number}")
        if request.status not in statuses:
            raise Refusal("conflict", f"rq-{number} is {request.status} already")
        return request

    def check_invariants(self) -> None:
        """See Rows."""
        assert all(number <= self._newest[tenant] for tenant, number in self)


REQUESTS: Final = Table(
    "access_requests", "tenant TEXT, number INTEGER, row BLOB", ChangeRequests, home="tenant", at="requests"
)
