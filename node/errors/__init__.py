"""The errors that the node's components raise, and that the API converts to problem+json.

    ThaiyyalError
    ├── RequestInvalid         400/422  the request or workflow is invalid; see `problems`
    │   ├── ConsentRequired    409      the request could repeat a write, remove rules or erase data, and lacks consent
    │   └── ExpressionInvalid  422      an expression is invalid or has no value; see `position`
    ├── Forbidden              403      the caller is authenticated but not authorized
    │   ├── AgreementNeeded    403      the policies in `rules` require approval first
    │   ├── LoginTooOld        401      the login is older than `max_age_s`
    │   ├── Unsigned           403      signatures that a policy requires are missing
    │   └── RuleFailed         403      a policy cannot be evaluated, so access is denied
    ├── NotFound               404      no such execution, workflow or payload
    │   └── NoSuchEvent        404      the history has no such event; see `last_event`
    ├── Conflict               409      the current state forbids it (terminal execution, reused key)
    │   ├── Compensated        409      the execution's writes were compensated, so it cannot continue
    │   └── NotRecorded        409      the state at an event cannot be computed; see `last_event`, `exact_until`
    ├── TooLarge               413      a body, graph or value exceeds its limit
    ├── OutsideRegion          421      the tenant's data must stay in other regions
    ├── Overloaded             429      a limit is reached; see `limit`, `retry_after_s`
    ├── StorageFull            507      the disk is full; nothing was accepted
    ├── NotLeader              503      this node is not the leader; nothing was accepted
    ├── Unavailable            503      the engine is starting or stopping; nothing was accepted
    │   └── KeyMissing         503      this node lacks the master key (node/cluster/vault_manager.py)
    ├── WrongPartition         503      the tenant has moved to another partition; nothing was accepted
    └── OutcomeUnknown         503      it may have been accepted; check, or retry with the same idempotency key

An error is *definite* (STYLE §11) if the operation certainly had no effect, so that it is always safe to retry.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final


@dataclass(frozen=True, slots=True)
class Problem:
    """One validation error. `path` locates it (`nodes[3].data.op`), and is "" for the request as a whole."""

    path: str
    message: str
    code: str = ""


class ThaiyyalError(Exception):
    """The base class of the node's errors. Clients match on the stable `code`, never on the message."""

    code: ClassVar[str] = "internal"
    definite: ClassVar[bool] = False
    http_status: ClassVar[int] = 500

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class RequestInvalid(ThaiyyalError):
    """The request is invalid. `status` is 400 if it is malformed, and 422 if it is semantically wrong."""

    code = "request_invalid"
    definite = True
    http_status = 422

    def __init__(
        self, message: str, *, code: str = "", status: int = 422, problems: Sequence[Problem] = ()
    ) -> None:
        super().__init__(message)
        self.detail_code = code or self.code
        self.status = status
        self.problems = tuple(problems)


class ExpressionInvalid(RequestInvalid):
    """The `expression` of a request is invalid or has no value.

    `position` is a zero-based offset into its text, or None if the error concerns the whole expression.
    """

    def __init__(self, message: str, *, position: int | None = None, field: str = "expression") -> None:
        super().__init__(f"{field}: {message}", problems=[Problem(field, message)])
        self.position = position


class ConsentRequired(RequestInvalid):
    """The request has a dangerous effect, which the message describes. It is accepted if `field` is true."""

    def __init__(self, message: str, *, field: str) -> None:
        problems = [Problem(field, f"set `{field}` to true to go ahead")]
        super().__init__(message, code="consent_required", status=409, problems=problems)


class Forbidden(ThaiyyalError):
    """The caller is authenticated, but not authorized for the operation."""

    code = "forbidden"
    definite = True
    http_status = 403


class AgreementNeeded(Forbidden):
    """The policies in `rules` require other people to approve this operation on `thing`.

    A mutating call then becomes a change request that waits for their approval
    (node/features/approvals/change_requests).
    """

    code = "agreement_needed"

    def __init__(self, message: str, *, rules: Sequence[str], thing: str) -> None:
        super().__init__(message)
        self.rules = tuple(rules)
        self.thing = thing


class LoginTooOld(Forbidden):
    """The operation requires a login from the last `max_age_s` seconds (RFC 9470)."""

    code = "login_too_old"
    http_status = 401

    def __init__(self, message: str, *, max_age_s: int) -> None:
        super().__init__(message)
        self.max_age_s = max_age_s


class Unsigned(Forbidden):
    """The workflow lacks signatures that a policy requires."""

    code = "unsigned"


class RuleFailed(Forbidden):
    """A policy cannot be evaluated for this call, so the call is denied."""

    code = "rule_failed"


class NotFound(ThaiyyalError):
    """No resource has this id."""

    code = "not_found"
    definite = True
    http_status = 404


class NoSuchEvent(NotFound):
    """The execution's history has no event with this number. `last_event` is the last available one."""

    def __init__(self, message: str, *, last_event: int) -> None:
        super().__init__(message)
        self.last_event = last_event


class Conflict(ThaiyyalError):
    """The resource's current state does not allow the operation."""

    code = "conflict"
    definite = True
    http_status = 409


class Compensated(Conflict):
    """The execution cannot continue, because its writes were compensated."""

    code = "compensated"


class NotRecorded(Conflict):
    """The state of an execution at the requested event cannot be computed.

    `last_event` is the last event for which it can be, or 0 if there is none. If replay diverged from the history,
    `exact_until` is the first event that differs.
    """

    code = "not_recorded"

    def __init__(self, message: str, *, last_event: int = 0, exact_until: int | None = None) -> None:
        super().__init__(message)
        self.last_event = last_event
        self.exact_until = exact_until


class TooLarge(ThaiyyalError):
    """A size limit was exceeded. The message names the limit and its setting."""

    code = "too_large"
    definite = True
    http_status = 413


class Overloaded(ThaiyyalError):
    """A capacity limit was reached. `limit` names it, and `retry_after_s` says when to retry."""

    code = "overloaded"
    definite = True
    http_status = 429

    def __init__(self, message: str, *, limit: str, retry_after_s: float = 1.0) -> None:
        super().__init__(message)
        self.limit = limit
        self.retry_after_s = retry_after_s


class StorageFull(ThaiyyalError):
    """The disk is full. Nothing was accepted, and all acknowledged data is intact."""

    code = "storage_full"
    definite = True
    http_status = 507


class NotLeader(ThaiyyalError):
    """This node is not the leader, and nothing was accepted. `leader_id` is the leader, if known."""

    code = "not_leader"
    definite = True
    http_status = 503

    def __init__(self, message: str, *, leader_id: str | None = None) -> None:
        super().__init__(message)
        self.leader_id = leader_id


class Unavailable(ThaiyyalError):
    """The engine is starting or stopping, or a dependency is temporarily unavailable. Nothing was accepted."""

    code = "unavailable"
    definite = True
    http_status = 503

    def __init__(self, message: str, *, retry_after_s: float = 1.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class WrongPartition(ThaiyyalError):
    """The partition does not serve the tenant. The API server updates its directory and sends the request again."""

    code = "wrong_partition"
    definite = True
    http_status = 503
    in_doubt = False
    """Set by the sending node if one of its earlier attempts may have taken effect before the tenant left."""


class OutsideRegion(ThaiyyalError):
    """The tenant's data must stay in other regions than that of this node. The request's body was not read."""

    code = "outside_region"
    definite = True
    http_status = 421


class OutcomeUnknown(ThaiyyalError):
    """The operation may or may not have taken effect; repeat it under the same idempotency key."""

    code = "outcome_unknown"
    definite = False
    http_status = 503


_LOCATION_FIELDS: Final = ("last_event", "exact_until", "position")


def error_location(error: ThaiyyalError) -> dict[str, int | None]:
    """Return the fields that locate the error in a history or an expression.

    They are looked up by name, because an error from another process is rebuilt as the base class for its code.
    """
    return {name: vars(error)[name] for name in _LOCATION_FIELDS if name in vars(error)}


def without_frames[E: ThaiyyalError](error: E) -> E:
    """Clear the tracebacks of an error that is returned as a result, and return the error.

    An error and its frames form a reference cycle that only the garbage collector can free. Under a flood of rejected
    requests, those collections pause the node for about 0.1 s each.
    """
    error.__traceback__ = None
    for earlier in (error.__cause__, error.__context__):
        if earlier is not None:
            earlier.__traceback__ = None
    return error
