"""Captures API calls that need approval, so that they can be executed later."""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from node.api.requests.body_receiver import BodyReceiver
from node.api.requests.request import ApiRequest
from node.api.responses.problems import ApiError
from node.api.route_spec import RouteSpec
from node.errors import TooLarge
from node.values.classified_format import DataClasses

if TYPE_CHECKING:
    from node.api.dependencies import ApiDependencies
    from node.api.responses.replies import AnyReply
    from node.authorization.caller import Caller

CAPTURED_BYTES_MAX: Final = 1024 * 1024
"""The largest body of a change request. Every voter holds it in memory."""
_CAPTURED_HEADERS: Final = re.compile("idempotency-key$|x-thaiyyal-partition$|ce-", re.IGNORECASE)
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


class BodyClassification(NamedTuple):
    """The data classes and data subjects of a request body.

    `places` maps field paths to data classes, where `()` is the whole body. The body concerns the digests in
    `subjects`, and all subjects of the rows in `sources`.
    """

    places: Mapping[tuple[str, ...], DataClasses] = {}
    subjects: bytes = b""
    sources: tuple[bytes, ...] = ()


async def capture_call(request: ApiRequest, route: RouteSpec, bodies: BodyReceiver) -> CapturedCall:
    """Capture a call for later execution. Raises `TooLarge`, `ApiError`, and the errors of reading a body."""
    body = request.taken if request.taken is not None else await bodies.read(request)
    if len(body) > CAPTURED_BYTES_MAX:
        text = f"the body is {len(body)} bytes, but a change request is limited to {CAPTURED_BYTES_MAX}"
        raise TooLarge(f"{text} (limit: kept_bytes_max)")
    headers: Mapping[str, str] = request.headers
    captured = CapturedCall(
        route.name,
        route.method,
        request.raw_path,
        headers.get("Content-Type", ""),
        body,
        tuple((str(name), value) for name, value in headers.items() if _CAPTURED_HEADERS.match(name)),
    )
    try:
        "".join([captured.target, captured.content_type, *(value for _, value in captured.headers)]).encode()
    except UnicodeEncodeError:
        raise ApiError("invalid_value", "the URL or a header of this request is not valid UTF-8") from None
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
