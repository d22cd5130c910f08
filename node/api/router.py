"""Defines `Route`, and finds the route for a method and path.

An exact path takes one dict lookup. A path with parameters is compared segment by segment.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import wraps
from types import NoneType
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from node.api.change_requests.capture import BodyClassification
from node.api.requests.consistency import STRONG_ONLY
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply
from node.api.route_spec import RouteSpec
from node.api.signatures import HandlerSignature

if TYPE_CHECKING:
    from node.api.call import Call

_REDUNDANT_ESCAPES: Final = re.compile("%(?:3[Aa]|2[DdEe]|5[Ff]|7[Ee]|3[0-9]|[46][1-9A-Fa-f]|[57][0-9Aa])")
"""Matches percent-encoded letters, digits, `-._~` and colons.

Many clients send these escapes, which are equivalent to the plain characters (RFC 3986, 2.3).
"""

_PLAIN_ADDRESS: Final = re.compile(r"\A(/v1/executions/[^/]+)/")
"""Matches the slash in `WORKFLOW/KEY`, which a person may not encode and a proxy may decode."""
_BUSINESS_KEY: Final = re.compile(r"\A(/v1/executions/[^/]*?%2[Ff])[^/]*")

STRONG_QUERY: Final = STRONG_ONLY.describe()

Handler = Callable[["Call"], Awaitable[AnyReply]]
BodyClassifier = Callable[["Call", bytes], Awaitable[BodyClassification]]


@dataclass(slots=True)
class Route(RouteSpec):
    """An API operation with its handler.

    Use it to decorate the handler, whose signature declares the body, query parameters and response (`signatures.py`):

        @Route("GET /v1/kv/{key}", "getValue", Permission.READ, problems=(404, 503))
        async def get_value(call: Call, *, consistency: Consistency = "strong") -> KvView:
    """

    before: Callable[[Call], Awaitable[Any]] | None = None
    """Returns the target's current state in the form of a request body, so that approvers can see a diff."""
    classify_body: BodyClassifier | None = None
    """Finds the classified data in the body, which is encrypted while a change request waits."""
    redact_body: Callable[[Call, bytes], Awaitable[bytes]] | None = None
    """Returns the JSON to store and show instead of a secret body. Approval covers calls with the same JSON."""
    socket: Route | None = None
    """The route to use instead if the request opens a websocket."""
    handler: Handler = field(init=False)

    def __call__(self, handler: Callable[..., Awaitable[Any]]) -> Route:
        """Attach the handler, add the declarations of its signature, and return this route."""
        signature = HandlerSignature(handler)
        self.body = signature.body or self.body
        self.parameters = (*(each.describe() for each in signature.parameters), *self.parameters)
        if self.is_region_local and not {"consistency"} & {each["name"] for each in self.parameters}:
            self.parameters = (*self.parameters, STRONG_QUERY)
        is_empty = signature.response is NoneType
        statuses = self.statuses or (204 if is_empty else 200,)
        if signature.response is not None:
            self.responses = {
                **dict.fromkeys(statuses, None if is_empty else signature.response),
                **self.responses,
            }
        is_typed = signature.body or signature.parameters or signature.response
        self.handler = _typed_handler(handler, signature, statuses[0]) if is_typed else handler
        return self

    @property
    def summary(self) -> str:
        """The first paragraph of the handler's docstring."""
        first = (self.handler.__doc__ or "").partition("\n\n")[0]
        return " ".join(first.split()).rstrip(".")


def _typed_handler(
    handler: Callable[..., Awaitable[Any]], signature: HandlerSignature, status: int
) -> Handler:
    """Wrap a handler, so that it gets parsed arguments and its result is rendered."""

    @wraps(handler)
    async def handle(call: Call) -> AnyReply:
        arguments = signature.query_arguments(call.query()) if signature.parameters else {}
        if signature.body is not None:
            arguments["body"] = await call.read(signature.body)
        return signature.reply(await handler(call, **arguments), status)

    return handle


def _shown(raw_path: str) -> str:
    """Return a path for an error message, without a business key."""
    return _BUSINESS_KEY.sub(r"\1***", raw_path[:200])


class Router:
    """An immutable routing table. HEAD uses the GET route, and a trailing slash makes a different path."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self.routes = tuple(routes)
        self._exact: dict[str, dict[str, Route]] = {}
        self._patterns: dict[int, list[tuple[tuple[str, ...], dict[str, Route]]]] = {}
        for route in routes:
            methods = self._methods_at(route.path)
            if route.method in methods:
                raise ValueError(f"{route.method} {route.path} is in the table twice")
            methods[route.method] = route
            if route.method == "GET":
                methods.setdefault("HEAD", route)

    def _methods_at(self, path: str) -> dict[str, Route]:
        if "{" not in path:
            return self._exact.setdefault(path, {})
        parts = tuple(path.split("/"))
        same_length = self._patterns.setdefault(len(parts), [])
        for known, methods in same_length:
            if known == parts:
                return methods
        fresh: dict[str, Route] = {}
        same_length.append((parts, fresh))
        return fresh

    def match(self, method: str, raw_path: str) -> tuple[Route, dict[str, str]]:
        """Return the route and its path parameters, or raise `no_such_route` or `method_not_allowed`."""
        methods, parameters = self._find(raw_path)
        if methods is None and "%" in raw_path:
            methods, parameters = self._find(
                _REDUNDANT_ESCAPES.sub(lambda found: unquote(found[0]), raw_path)
            )
        if methods is None:
            methods, parameters = self._find(_PLAIN_ADDRESS.sub(r"\1%2F", raw_path))
        if methods is None:
            raise self._no_such_route(raw_path)
        route = methods.get(method)
        if route is None:
            allowed = ", ".join(sorted(methods))
            raise ApiError(
                "method_not_allowed",
                f"{method} is not allowed for {_shown(raw_path)}; use {allowed}",
                headers={"Allow": allowed},
            )
        return route, parameters

    def _find(self, raw_path: str) -> tuple[dict[str, Route] | None, dict[str, str]]:
        methods = self._exact.get(raw_path)
        return (methods, {}) if methods is not None else self._match_pattern(raw_path)

    def _match_pattern(self, raw_path: str) -> tuple[dict[str, Route] | None, dict[str, str]]:
        parts = raw_path.split("/")
        for pattern, methods in self._patterns.get(len(parts), ()):
            values: dict[str, str] = {}
            for want, got in zip(pattern, parts, strict=True):
                if want[:1] == "{":
                    values[want[1:-1]] = unquote(got)
                elif want != got:
                    break
            else:
                return methods, values
        return None, {}

    def _no_such_route(self, raw_path: str) -> ApiError:
        shown = _shown(raw_path)
        similar = difflib.get_close_matches(shown, [route.path for route in self.routes], n=1, cutoff=0.7)
        hint = f"; did you mean {similar[0]}?" if similar else ""
        return ApiError("no_such_route", f"no route matches {shown}{hint}")
