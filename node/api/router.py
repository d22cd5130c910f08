"""(method, path) -> route. Exact paths by one dict lookup; paths with an id by comparing their parts."""

from __future__ import annotations

import difflib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from msgspec import Struct

from node.api.openapi.schema import Json, query
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply
from node.authorization.permissions import Permission

if TYPE_CHECKING:
    from node.api.change_requests.body_classification import BodyClassifier
    from node.api.server import Call

_REDUNDANT_ESCAPES: Final = re.compile("%(?:3[Aa]|2[DdEe]|5[Ff]|7[Ee]|3[0-9]|[46][1-9A-Fa-f]|[57][0-9Aa])")
"""Escapes of letters, digits, `-._~` and the colon: many clients write them, and they mean the same (RFC 3986, 2.3)."""

CHECKED_ON_LOOKUP: Final = "found"
"""Whatever looks it up for the caller judges it (node/coordinator/leader/rights.py)."""

STRONG_QUERY: Final = query(
    "consistency",
    {"enum": ["strong", "linearizable"]},
    "Ask the leader. Without it, in a cluster of several regions, a replica of this region answers.",
)
CONSISTENCY_QUERY: Final = query(
    "consistency",
    {"enum": ["strong", "linearizable", "stale"]},
    "strong (or linearizable): ask the leader. stale: answer from the replica of the node that is asked, at once; "
    "X-Applied-Index and X-Age-Seconds say how old.",
)

Handler = Callable[["Call"], Awaitable[AnyReply]]


@dataclass(slots=True)
class Route:
    """One operation, and what the OpenAPI document says of it. It stands above its handler:

    @Route("GET /v1/kv/{key}", "getValue", Permission.READ, {200: "Value"}, problems=(404, 503))
    async def get_value(call: Call) -> AnyReply:
    """

    request: str
    """Method and path. Variable parts are in braces, and the handler's `call.parameters`."""
    name: str
    """The operationId, and what the audit log calls it."""
    permission: Permission
    """What a caller needs (node/rights/permissions.py): there is no route without one."""
    responses: Mapping[int, str | None]
    """Name of the schema by status; "": anything; None: no body."""
    tag: str = ""
    """The document's heading over it, where it is not the TAG of its feature."""
    body: type[Struct] | None = None
    body_optional: bool = False
    text_body: str = ""
    """A content type that is taken beside JSON, as a text."""
    any_body: bool = False
    parameters: tuple[Json, ...] = ()
    problems: tuple[int, ...] = ()
    """Statuses of the problems that it may answer."""
    default_response: Json | None = None
    """The response with any other status, where it is no problem."""
    content: str = "application/json"
    resource: str = ""
    """What the permission is asked for, where a tenant has rules: `Workflow id`, by a part of the path; `Tenant`;
    `Some` (of its workflows); FOUND. Else the tenant, or the cluster; and nothing, for what all may look at."""
    row: str = ""
    """What it changes, beside a workflow: `kv key`, a table and a part of the path. A call that has waited for others
    is void if that has changed meanwhile (node/coordinator/state/versions.py)."""
    before: Callable[[Call], Awaitable[Any]] | None = None
    """What stands there, in the form of a body that would write it: whoever agrees sees the difference."""
    classify_body: BodyClassifier | None = None
    """What is marked in its body: while it waits for others, that is sealed."""
    is_secret: bool = False
    """Its answer holds a secret, or its body: when others have agreed to it, whoever asked sends it again."""
    has_secret_body: bool = False
    """Then nothing of the body is kept, and nobody sees it."""
    redact_body: Callable[[Call, bytes], Awaitable[bytes]] | None = None
    """Of a secret body: the JSON that is kept and shown in its place. Others agree to calls that give the same."""
    is_node_local: bool = False
    """It is for the node that is asked: it is sent again, too."""
    is_dry_run: bool = False
    """It takes the permission for a change, and only looks, or keeps a draft: nobody has to agree."""
    is_audited: bool = False
    """The audit log has it when it is done: it changes no state that is replicated, or reads all of it."""
    is_counted: bool = False
    """The same for a read that a console repeats: equal ones of one caller share records (presence.py)."""
    is_envelope: bool = False
    """It does nothing itself but carry calls of other routes, which are judged and recorded one by one."""
    is_tenantless: bool = False
    """The route concerns only the caller's credential, so a user with several tenants need not name one."""
    is_region_local: bool = False
    """A replica of the region may answer what it reads (nearness.py). It takes the parameter `consistency`."""
    socket: Route | None = None
    """What takes its place for a request that opens a websocket."""
    method: str = field(init=False)
    path: str = field(init=False)
    permission_name: str = field(init=False)
    """The permission as `Caller` has it."""
    handler: Handler = field(init=False)

    def __post_init__(self) -> None:
        self.method, _, self.path = self.request.partition(" ")
        self.permission_name = str(self.permission)
        if self.is_region_local and not {"consistency"} & {each["name"] for each in self.parameters}:
            self.parameters = (*self.parameters, STRONG_QUERY)

    def __call__(self, handler: Handler) -> Route:
        """With its handler."""
        self.handler = handler
        return self

    @property
    def summary(self) -> str:
        """The first paragraph that the handler says of itself."""
        first = (self.handler.__doc__ or "").partition("\n\n")[0]
        return " ".join(first.split()).rstrip(".")


class Router:
    """An immutable table. HEAD goes where GET goes; a trailing slash is another path, as everywhere."""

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
        """The route and the values of its variable parts. Raises ApiError no_such_route or method_not_allowed."""
        methods, parameters = self._find(raw_path)
        if methods is None and "%" in raw_path:
            methods, parameters = self._find(
                _REDUNDANT_ESCAPES.sub(lambda found: unquote(found[0]), raw_path)
            )
        if methods is None:
            raise self._no_such_route(raw_path)
        route = methods.get(method)
        if route is None:
            allowed = ", ".join(sorted(methods))
            raise ApiError(
                "method_not_allowed",
                f"{method} is not a method of {raw_path[:200]}; it takes {allowed}",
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
        shown = raw_path[:200]
        similar = difflib.get_close_matches(shown, [route.path for route in self.routes], n=1, cutoff=0.7)
        hint = f"; did you mean {similar[0]}?" if similar else ""
        return ApiError("no_such_route", f"there is nothing at {shown}{hint}")
