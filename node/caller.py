"""Who asks: the one answer to "who is this, for which tenant, and what may it do" that all parts of a node read.

The API server makes a `Caller` of each request that it lets in (node/api/server.py) and sets it for the task that
serves the request. `current_caller()` gives it wherever that task gets to, and `node.links.calls` carries it to the
other node when a call is made for it: so the leader's engine sees the same caller as the node that was asked.

None means the node itself: timers, the autopilot, the tasks of workers, a command line with the data directory.

Rules: whoever begins work that is not the caller's own (a shared batch, a loop that goes on) does it under
`acting_as(None)`, because a new asyncio task inherits the caller of the one that made it. Starts of executions share
batches, so they do not read the caller: each `StartRequest` names its tenant.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

from msgspec import Struct, structs

DEFAULT_TENANT: Final = "default"
DRY_RUN: Final = "*"
"""In the place of a rule, of which none is called so."""
LINK: Final = "link"
"""How somebody has come who has an address of a question, and no login."""
RECOVERY: Final = "recovery"
"""How somebody has come whom no rule binds (node/rights): in the audit log, too."""


class LoggedCaller(Struct, frozen=True, array_like=True, gc=False):
    """Who has asked for something, as the log has it with each command: nothing is added here."""

    subject: str
    """Who, in one printable line: `token:4f1c… (ci)`, `local:alice`, `jwt:alice@example.org`, `cert:robot`."""
    tenant: str
    """The one tenant whose things this request sees and changes."""
    role: str
    """viewer, operator, author or admin (node/rights/permissions.py). One that is not known permits nothing."""
    method: str
    """How it was authenticated: `token`, `local`, `jwt`, `certificate`; `none` where authentication is off."""
    address: str = ""
    """Where the request came from: the other end of its connection, without the port."""
    request_id: str = ""
    """The id that the answer's `X-Request-Id`, problems and log lines have."""
    everywhere: bool = False
    """The role holds for every tenant, and so for what belongs to none: nodes, queues, backups."""
    groups: tuple[str, ...] = ()
    """Of a login by OpenID Connect, as its claim has them: approvers may be named by them. They stay out of the log."""


class Caller(LoggedCaller, frozen=True, array_like=True, gc=False):
    """An authenticated caller, for one request. It travels between nodes: new fields go to the end, with defaults."""

    login_at: float = 0.0
    """Unix seconds at which the caller has proved who they are: for a token of the cluster when it was made, for a
    certificate when it was issued, for the node's own user the moment of the request. 0: never, or not known."""
    asks: str = ""
    """The permission of the route that they call: what is looked up on the way is judged by it (node/rights)."""
    agreed: tuple[str, ...] = ()
    """Rules whose agreement this call has; DRY_RUN: it changes nothing, and needs none."""
    carries: int = 0
    """Number of the request that this call was, before they agreed."""
    carrier: str = ""
    """Tells this try to carry it out from another one: all that it changes passes, and nothing of the other."""
    issued_at: float = 0.0
    """Unix seconds at which an issuer has said role and groups: of two logins of a person the later one knows more."""
    signers: tuple[str, ...] | None = None
    """Who has signed the workflow that this call registers (node/features/workflows); None: it registers none."""
    reason: str = ""
    """Why they look at marked data: it is in the record of what they have seen."""
    wants_masks: bool = False
    """They ask for masks, also where they may see the values."""
    documents_only: bool = False
    """They may run trusted documents of GraphQL, and ask nothing else."""
    intervenes: bool = False
    """Whether the call is a manual intervention. Access rules read this as `context.intervention`."""
    parent: str = ""
    """The workflow whose `sub_workflow` step acts on their behalf. Rules read it as `context.parent`."""

    def as_logged(self) -> LoggedCaller:
        """As the log has it."""
        return LoggedCaller(
            self.subject,
            self.tenant,
            self.role,
            self.method,
            self.address,
            self.request_id,
            self.everywhere,
        )


NODE_SUBJECT: Final = "node"
"""Who does what nobody has asked for."""

_current: ContextVar[Caller | None] = ContextVar("thaiyyal_caller", default=None)


def current_caller() -> Caller | None:
    """For whom the running task works; None: for the node itself."""
    return _current.get()


def resolve_actor(claimed: str = "") -> tuple[str, str]:
    """Who the running task works for, and who else they claim to be: what a request says of that proves nothing. The
    node itself is believed."""
    caller = _current.get()
    if caller is None:
        return claimed or NODE_SUBJECT, ""
    return caller.subject, claimed if claimed != caller.subject else ""


_TOKEN: Final = re.compile(r"token:\S+ \((?:console of (.+)@[^@]*|(.+))\)")


def person_of(subject: str) -> str:
    """Who somebody stays from login to login: tokens of one name are one person, and those that `thaiyyal-node console`
    makes are the user who ran it. What is kept for a person goes by this; rights never do."""
    found = _TOKEN.fullmatch(subject)
    if found is None:
        return subject
    return f"local:{found[1]}" if found[1] else f"token:{found[2]}"


def set_caller(caller: Caller | None) -> None:
    """For the rest of the running task, and the tasks that it makes. For the edges where requests come in."""
    _current.set(caller)


@contextlib.contextmanager
def acting_as(caller: Caller | None) -> Iterator[None]:
    """The same for a block."""
    before = _current.set(caller)
    try:
        yield
    finally:
        _current.reset(before)


def masked_reads() -> contextlib.AbstractContextManager[None]:
    """For a block whose answers do not go to the caller: marked values in them are masks, and no read is recorded."""
    caller = _current.get()
    return acting_as(caller and structs.replace(caller, wants_masks=True))
