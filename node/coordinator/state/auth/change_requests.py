"""Change requests: API calls that wait for four-eyes approval. They are part of the replicated state.

A change request stores the original call. Once it has enough approvals, any node may execute it. Each resulting command
follows a `ClaimChangeRequest` in the same log entry, which lets only one node's commands through.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

WAITING, AGREED, DONE, EXPIRED = "waiting", "agreed", "done", "expired"
DUE_S: Final = 86_400.0
"""The time within which an urgent call must be approved after the fact."""
FINAL_STATUSES: Final = (DONE, "refused", "withdrawn", EXPIRED, "void")


class RequestLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits on change requests. `apply` enforces them, so they are replicated as part of `Limits`."""

    waiting_max: int = 1_000
    """Maximum pending change requests per tenant. Further change requests are rejected."""
    ended_kept: int = 1_000
    """Finished change requests retained per tenant, to show who approved what. Older ones remain in the audit log."""
    waiting_bytes_max: int = 64 * 1024 * 1024
    """Maximum total size of a tenant's pending change requests, which every voter holds in memory. Further ones are
    rejected."""


class RequiredApproval(Struct, array_like=True, frozen=True):
    """A policy rule's demand for `needed` approvals from a group, or from `role:admin`."""

    rule: str
    needed: int
    who: str


class ChangeApproval(Struct, array_like=True, frozen=True):
    """One person's approval of a change request. `rules` are the policy rules that it counts for."""

    by: str
    names: tuple[str, ...]  # all names that identify this person
    rules: tuple[str, ...]
    at: float
    comment: str = ""
    is_inside: bool = False  # the login was issued by the cluster
    makes_tokens: bool = False  # can create tokens, and so may control such a login
    of_cluster: bool = False  # an admin of all tenants, who can grant cluster-wide roles
    login: Caller | None = None  # with the known role and groups, which are checked again later

    def may_be_same_person(self, other: ChangeApproval) -> bool:
        """Return whether both approvals could come from the same person."""
        if not set(self.names).isdisjoint(other.names):
            return True
        return (self.makes_tokens and other.is_inside) or (other.makes_tokens and self.is_inside)


class ChangeRequest(Struct, array_like=True, frozen=True):
    """An API call that waits, or has waited, for approval.

    It belongs to its tenant. A call that concerns the whole cluster belongs to the requester's tenant.
    """

    operation: str
    target: str  # the original path and query
    content_type: str
    body: bytes  # encoded, possibly encrypted
    caller: Caller  # includes groups, because permissions are checked again
    thing: str
    version: str  # The version of `thing` when requested. The approvals are invalid if it has changed.
    asked: tuple[RequiredApproval, ...]
    key: str  # identifies repetitions of the call
    at: float
    until: float
    status: str = WAITING
    agreed: tuple[ChangeApproval, ...] = ()
    outcome: str = ""
    ended_at: float = 0.0
    urgent: str = ""  # why it is executed before approval, which is still required
    carrier: str = ""  # the executor whose commands are accepted, as named in `Caller`
    headers: tuple[tuple[str, str], ...] = ()  # unless `body` contains them
    agreed_at: float = 0.0  # from when it may be executed
    # (table, name) of the changed row, or two empty strings; see target_versions.py
    row: tuple[str, str] | None = None
    is_sent_again: bool = (
        False  # the requester must resend the call, because it or its response contains a secret
    )
    answer: bytes = b""  # the response for the requester; encoded, possibly encrypted
    urgent_until: float = 0.0  # similar calls are allowed from its execution until this time
    # The original body if `body` is masked, encrypted with the request's own key row.
    encrypted_body: bytes = msgspec.field(default=b"", name="sealed")
    remote_version: str | None = None  # of `row`, if another partition handles the call

    @property
    def is_open(self) -> bool:
        """Whether the request still waits for approval or execution."""
        return self.status not in FINAL_STATUSES

    def is_over(self, now: float) -> bool:
        """Return whether the request has ended or expired."""
        return not self.is_open or (self.status == WAITING and not self.urgent and self.until <= now)

    def is_same(self, other: ChangeRequest) -> bool:
        """Return whether `other` is a repetition of this request.

        A request that ended without a result may be made again. So may a call that has to be resent, once it has taken
        effect.
        """
        if (self.key, self.caller.subject) != (other.key, other.caller.subject):
            return False
        if self.is_sent_again:
            return self.is_open and not self.was_executed
        return self.is_open or (self.status in (DONE, "refused") and other.at < self.ended_at + DUE_S)

    @property
    def was_executed(self) -> bool:
        """Whether the call was executed. An urgent call still waits for approval afterwards."""
        return self.status == DONE or (bool(self.urgent) and self.status != AGREED)

    def missing(self) -> tuple[RequiredApproval, ...]:
        """Return the unmet requirements, each with the number of approvals that it still needs."""
        left = []
        for required in self.asked:
            count = sum(required.rule in approval.rules for approval in self.agreed)
            if count < required.needed:
                left.append(replace(required, needed=required.needed - count))
        return tuple(left)


RequestKey = tuple[str, int]
"""(tenant, number). Users see the number as `rq-17`."""


class ChangeRequests(Rows[RequestKey, ChangeRequest]):
    """The change requests of all tenants, numbered per tenant."""

    __slots__ = ("_newest",)

    def __init__(self) -> None:
        super().__init__()
        self._newest: dict[str, int] = {}

    def load(self, rows: object) -> None:
        """Load the rows and find each tenant's highest number."""
        super().load(rows)  # type: ignore[arg-type]
        self.index_numbers()

    def index_numbers(self) -> None:
        """Find the number of each tenant's newest change request."""
        self._newest = {}
        for tenant, number in self:
            self._newest[tenant] = max(number, self._newest.get(tenant, 0))

    def add(self, tenant: str, request: ChangeRequest, limits: RequestLimits) -> int:
        """Store a request and return its number, or the existing number if it is a repetition.

        Overdue requests are expired first, so they do not count against the limits.
        """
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
            elif not known.encrypted_body:  # its key row must be erased first, or that would be orphaned
                ended.append(number)
        if waiting >= limits.waiting_max:
            text = f"{waiting} change requests are waiting for approval (limit {limits.waiting_max})"
            raise Refusal("overloaded", text, limit="requests.waiting_max")
        if size + len(request.body) + len(request.encrypted_body) > limits.waiting_bytes_max:
            text = (
                f"the change requests that are waiting for approval take {size} bytes (limit "
                f"{limits.waiting_bytes_max})"
            )
            raise Refusal("overloaded", text, limit="requests.waiting_bytes_max")
        for number in ended[: max(len(ended) - limits.ended_kept + 1, 0)]:
            del self[tenant, number]
        number = self._newest[tenant] = self._newest.get(tenant, 0) + 1
        self[tenant, number] = request
        return number

    def logins_of(self, subject: str) -> list[tuple[RequestKey, Caller]]:
        """Return the open requests that a subject has made or approved, each with the login that was used."""
        return [
            (key, login)
            for key, request in self.items()
            if request.is_open
            for login in (request.caller, *(each.login for each in request.agreed))
            if login is not None and login.subject == subject
        ]

    def require_status(self, tenant: str, number: int, *statuses: str) -> ChangeRequest:
        """Return the request. Raises `Refusal` if it is missing or has none of these statuses."""
        request = self.get((tenant, number))
        if request is None:
            raise Refusal("not_found", f"there is no request rq-{number}")
        if request.status not in statuses:
            raise Refusal("conflict", f"rq-{number} is already {request.status}")
        return request

    def check_invariants(self) -> None:
        """Assert that no request has a number above its tenant's highest."""
        assert all(number <= self._newest[tenant] for tenant, number in self)


REQUESTS: Final = Table(
    "access_requests",
    "tenant TEXT, number INTEGER, row BLOB",
    ChangeRequests,
    home="tenant",
    at="requests",
)
