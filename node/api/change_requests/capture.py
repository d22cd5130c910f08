"""Calls that others have to agree to before they are carried out: what the server needs of whoever keeps them."""

from __future__ import annotations

import re
from collections.abc import Mapping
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
"""Of a body that waits for others to agree: every voter has it in memory."""
_CAPTURED_HEADERS: Final = re.compile("idempotency-key$|ce-", re.IGNORECASE)
"""Headers that are kept with it: CloudEvents may have all but their data there."""


class CapturedCall(NamedTuple):
    """A call as it came. `target`: path and query; `headers`: those that belong to the call, not to who sends it."""

    operation: str
    method: str
    target: str
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


async def capture_call(call: Call) -> CapturedCall:
    """Raises TooLarge, ApiError, and what reading a body does."""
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
    """The server."""

    @property
    def node(self) -> ApiDependencies:
        """That it serves."""
        ...

    async def repeat(self, captured: CapturedCall, caller: Caller) -> AnyReply:
        """Carry out a call that was kept, for whoever sent it. Raises AgreementNeeded, and for nothing else that it
        meets."""
        ...

    async def before(self, captured: CapturedCall, caller: Caller) -> Any:
        """What stands where it would write, as `Route.before` has it; None: nothing does, or nobody can tell."""
        ...


@runtime_checkable
class ChangeRequestHandler(Protocol):
    """Keeps them."""

    def open(self, api: CallReplayer) -> None:
        """The server listens."""
        ...

    async def hold(self, call: Call, error: AgreementNeeded) -> AnyReply:
        """202 with where it waits; or its own answer, if it is sent again and all have agreed. Raises what refuses
        it."""
        ...

    def is_news(self, login: AuthenticatedIdentity) -> bool:
        """Of a login by the issuer: should `pass_on` be run? Who has asked or agreed may have lost the right."""
        ...

    async def pass_on(self, login: AuthenticatedIdentity) -> None:
        """To the leader. Raises nothing."""
        ...
