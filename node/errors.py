"""The errors that the node's parts raise to each other and that the API turns into problem+json.

    ThaiyyalError
    ├── RequestInvalid      400/422  the request or the workflow is wrong; `problems` has each place
    │   └── ExpressionInvalid 422    an expression is wrong, or has no value; `position` is its place
    ├── Forbidden           403      the caller is known, and may not do that
    │   ├── AgreementNeeded 403      not before others have agreed; `rules` are those that say so
    │   ├── LoginTooOld     401      not with a login that is older than `max_age_s`
    │   ├── Unsigned    403      not without the signatures that a rule asks for
    │   └── RuleFailed      403      a rule cannot be evaluated, and then nobody may
    ├── NotFound            404      no such execution, workflow, payload
    │   └── NoSuchEvent     404      the history has no such event; `last_event` is the last that can be shown
    ├── Conflict            409      the operation does not fit the state (terminal execution, reused key)
    │   └── NotRecorded     409      that moment cannot be computed; `last_event`, `exact_until`
    ├── TooLarge            413      a body, a graph or a value over its limit
    ├── Overloaded          429      a limit is full; `retry_after_s`, `limit` names it
    ├── StorageFull         507      the disk is full; nothing was accepted
    ├── NotLeader           503      this node does not lead now; nothing was accepted
    ├── Unavailable         503      the engine is starting or stopping; nothing was accepted
    │   └── KeyMissing      503      this node lacks the master key (node/cluster/vault_keeper.py)
    └── OutcomeUnknown      503      it may or may not have been accepted: ask, or repeat under the same idempotency key

*Definite* (STYLE §11) means: the operation certainly had no effect, so it may be repeated blindly.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, TypeVar


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that is wrong with a request: `path` is its place (`nodes[3].data.op`), "" for the whole."""

    path: str
    message: str
    code: str = ""


class ThaiyyalError(Exception):
    """Base of all errors of the node; `code` is stable, clients match on it and never on the text."""

    code: ClassVar[str] = "internal"
    definite: ClassVar[bool] = False
    http_status: ClassVar[int] = 500

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class RequestInvalid(ThaiyyalError):
    """The request cannot be carried out as it is written. `status` is 400 for its form, 422 for its meaning."""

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
    """The `expression` of a request is wrong, or has no value. `position`: in its text, from 0; None: the whole."""

    def __init__(self, message: str, *, position: int | None = None, field: str = "expression") -> None:
        super().__init__(f"{field}: {message}", problems=[Problem(field, message)])
        self.position = position


class Forbidden(ThaiyyalError):
    """The caller is known, and may not do that."""

    code = "forbidden"
    definite = True
    http_status = 403


class AgreementNeeded(Forbidden):
    """The caller may do that once others have agreed: `rules` say so, about `thing`. A call that changes something then
    waits for them (features/decisions)."""

    code = "agreement_needed"

    def __init__(self, message: str, *, rules: Sequence[str], thing: str) -> None:
        super().__init__(message)
        self.rules = tuple(rules)
        self.thing = thing


class LoginTooOld(Forbidden):
    """The caller may do that within `max_age_s` after they have proved who they are (RFC 9470)."""

    code = "login_too_old"
    http_status = 401

    def __init__(self, message: str, *, max_age_s: int) -> None:
        super().__init__(message)
        self.max_age_s = max_age_s


class Unsigned(Forbidden):
    """A rule asks for signatures that the workflow has not."""

    code = "unsigned"


class RuleFailed(Forbidden):
    """A rule cannot be evaluated for this call, so nobody can tell whether it forbids it."""

    code = "rule_failed"


class NotFound(ThaiyyalError):
    """Nothing is known under this id."""

    code = "not_found"
    definite = True
    http_status = 404


class NoSuchEvent(NotFound):
    """The history of an execution has no event of this number. `last_event`: the last that can be shown."""

    def __init__(self, message: str, *, last_event: int) -> None:
        super().__init__(message)
        self.last_event = last_event


class Conflict(ThaiyyalError):
    """The operation does not fit the state that the thing is in."""

    code = "conflict"
    definite = True
    http_status = 409


class NotRecorded(Conflict):
    """A moment of an execution cannot be computed. `last_event`: the last that can, 0: none. `exact_until`: the first
    event that comes out otherwise than the history has it, if that is the reason."""

    code = "not_recorded"

    def __init__(self, message: str, *, last_event: int = 0, exact_until: int | None = None) -> None:
        super().__init__(message)
        self.last_event = last_event
        self.exact_until = exact_until


class TooLarge(ThaiyyalError):
    """Something is over a limit of size; the text names the limit and its knob."""

    code = "too_large"
    definite = True
    http_status = 413


class Overloaded(ThaiyyalError):
    """A bounded thing is full. `limit` names the bound, `retry_after_s` says when to come back."""

    code = "overloaded"
    definite = True
    http_status = 429

    def __init__(self, message: str, *, limit: str, retry_after_s: float = 1.0) -> None:
        super().__init__(message)
        self.limit = limit
        self.retry_after_s = retry_after_s


class StorageFull(ThaiyyalError):
    """The disk has no room; nothing was accepted, everything acknowledged before is kept."""

    code = "storage_full"
    definite = True
    http_status = 507


class NotLeader(ThaiyyalError):
    """This node does not lead; nothing was accepted. `leader_id` is who does, as far as known."""

    code = "not_leader"
    definite = True
    http_status = 503

    def __init__(self, message: str, *, leader_id: str | None = None) -> None:
        super().__init__(message)
        self.leader_id = leader_id


class Unavailable(ThaiyyalError):
    """The engine is starting or stopping, or something else is not there now; nothing was accepted."""

    code = "unavailable"
    definite = True
    http_status = 503

    def __init__(self, message: str, *, retry_after_s: float = 1.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class OutcomeUnknown(ThaiyyalError):
    """The operation may or may not have taken effect; repeat it under the same idempotency key."""

    code = "outcome_unknown"
    definite = False
    http_status = 503


_E = TypeVar("_E", bound=ThaiyyalError)
_LOCATION_FIELDS: Final = ("last_event", "exact_until", "position")


def error_location(error: ThaiyyalError) -> dict[str, int | None]:
    """Where in a history or an expression it is. From another process an error comes as the first class of its code:
    so these go by their names."""
    return {name: vars(error)[name] for name in _LOCATION_FIELDS if name in vars(error)}


def without_frames(error: _E) -> _E:
    """For one that has become an answer. Frames that hold an error which holds them are freed by the collector alone,
    and under a flood of refusals that stops the node for a tenth of a second at a time."""
    error.__traceback__ = None
    for earlier in (error.__cause__, error.__context__):
        if earlier is not None:
            earlier.__traceback__ = None
    return error
