"""Captures API calls that need approval, and defines how the server and the change request feature interact."""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, runtime_checkable

from node.api.responses.problems import ApiError
from node.errors import TooLarge

if TYPE_CHECKING:
    from node.api.auth.authentication import AuthenticatedIdentity
    from node.api.dependencies import ApiDependencies
    from node.api.responses.replies import AnyReply
    from node.api.server import Call
    from node.caller import Caller
    from node.errors import AgreementNeeded

CAPTURED_BYTES_MAX: Final = 1024 * 1024
"""The largest body of a change request. Every voter holds it in memory."""
_CAPTURED_HEADERS: Final = re.compile("idempotency-key$|ce-", re.IGNORECASE)
"""The headers that are stored with a call. A CloudEvent may have everything except its data in headers."""


class CapturedCall(NamedTuple):
    """An API call as it was received.

    `target` is the path and query. `headers` holds only those that describe the call, not the caller.
    """

    operation: str
    method: str
    target: str
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()

    def fingerprint(self) -> str:
        """Return the digest that identifies a resent call. It is stored, so the hashed text must never change."""
        text = (
            f"Kept(operation={self.operation!r}, method={self.method!r}, target={self.target!r}, "
            f"content_type={self.content_type!r}, body=b'', headers={self.headers!r})"
        )
        return sha256(text.encode("utf-8", "replace") + self.body).hexdigest()


async def capture_call(call: Call) -> CapturedCall:
    """Capture a call for later execution. Raises `TooLarge`, `ApiError`, and the errors of reading a body."""
    request = call.request
    body = request.taken if request.taken is not None else await call.server.read_body(request)
    if len(body) > CAPTURED_BYTES_MAX:
        text = f"the body has {len(body)} bytes; a call that waits for others may have {CAPTURED_BYTES_MAX}"
        raise TooLarge(f"{text} (limit: kept_bytes_max)")
    headers: Mapping[str, str] = request.headers
    captured = CapturedCall(
        call.route.name,
        call.route.method,
        request.raw_path,
        headers.get("Content-Type", ""),
        body,
        tuple((str(name), value) for name, value in headers.items() if _CAPTURED_HEADERS.match(name)),
    )
    try:
        "".join([captured.target, captured.content_type, *(value for _, value in captured.headers)]).encode()
    except UnicodeEncodeError:
        raise ApiError("invalid_value", "the address or a header of this call is no UTF-8 text") from None
    return captured


class CallReplayer(Protocol):
    """Executes captured calls. The API server implements this."""

    @property
    def node(self) -> ApiDependencies:
        """The dependencies of the server."""
        ...

    async def repeat(self, captured: CapturedCall, caller: Caller) -> AnyReply:
        """Execute a captured call as its requester. Only `AgreementNeeded` is raised, and other errors are replies."""
        ...

    async def before(self, captured: CapturedCall, caller: Caller) -> Any:
        """Return the current state of the call's target (see `Route.before`), or None if absent or unknown."""
        ...


@runtime_checkable
class ChangeRequestHandler(Protocol):
    """Stores calls as change requests until they are approved."""

    def open(self, api: CallReplayer) -> None:
        """Connect the handler to the server, once that is listening."""
        ...

    async def hold(self, call: Call, error: AgreementNeeded) -> AnyReply:
        """Create a change request, and return a 202 reply with its location.

        If the call is resent after approval, return its own reply instead. Raises the error that rejects the call.
        """
        ...

    def is_news(self, login: AuthenticatedIdentity) -> bool:
        """Return whether an SSO login must go to `pass_on`. A requester or approver may have lost a permission."""
        ...

    async def pass_on(self, login: AuthenticatedIdentity) -> None:
        """Report an SSO login to the leader. This never raises."""
        ...
