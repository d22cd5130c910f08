"""Reads an operation's request body, query parameters and response type from the signature of its handler."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from types import NoneType
from typing import Any, Union, get_args, get_origin, get_type_hints

from msgspec import Struct, structs

from node.api.annotations import union_members
from node.api.requests.query_parameters import QueryParameter
from node.api.responses.json_types import render
from node.api.responses.replies import AnyReply, Reply, as_json


@dataclass(frozen=True, slots=True)
class Response[T]:
    """A handler's result with encoded header lines, or with a status other than the route's first."""

    value: T
    status: int | None = None
    headers: bytes = b""


class HandlerSignature:
    """The declarations in `async def handler(call, body: BODY, *, PARAMETER: TYPE = DEFAULT) -> RESPONSE`.

    A keyword argument whose type is a struct stands for one query parameter for each field, so that routes can share
    them.
    """

    def __init__(self, handler: Callable[..., Any]) -> None:
        hints = get_type_hints(handler, include_extras=True)
        self.body: type[Struct] | None = hints.get("body")
        self.response = _response_type(hints.get("return", AnyReply))
        """The type of the JSON. It is `NoneType` for no content, and None if the handler builds all replies itself."""
        self.parameters: list[QueryParameter] = []
        self._ungrouped: list[QueryParameter] = []
        self._groups: list[tuple[str, type[Struct], list[QueryParameter]]] = []
        for name, argument in inspect.signature(handler).parameters.items():
            if argument.kind is argument.KEYWORD_ONLY:
                self._add(name, hints[name], is_required=argument.default is argument.empty)

    def _add(self, name: str, kind: Any, *, is_required: bool) -> None:
        if isinstance(kind, type) and issubclass(kind, Struct):
            added = [
                QueryParameter(each.name, each.type, is_required=each.required)
                for each in structs.fields(kind)
            ]
            self._groups.append((name, kind, added))
        else:
            added = [QueryParameter(name, kind, is_required=is_required)]
            self._ungrouped += added
        self.parameters += added

    def query_arguments(self, query: Mapping[str, str]) -> dict[str, Any]:
        """Convert a request's query parameters to the handler's keyword arguments. Raises `ApiError`."""
        arguments = _parse(self._ungrouped, query)
        for name, kind, parameters in self._groups:
            arguments[name] = kind(**_parse(parameters, query))
        return arguments

    def reply(self, result: Any, status: int) -> AnyReply:
        """Convert the handler's result to a reply."""
        if isinstance(result, AnyReply):
            return result
        headers = b""
        if isinstance(result, Response):
            result, status, headers = result.value, result.status or status, result.headers
        if self.response is NoneType:
            return Reply(b"", status=status, content_type="", headers=headers)
        return Reply(as_json(render(result, self.response)), status=status, headers=headers)


def _parse(parameters: Iterable[QueryParameter], query: Mapping[str, str]) -> dict[str, Any]:
    return {
        each.attribute: each.parse(query.get(each.name))
        for each in parameters
        if each.name in query or each.is_required
    }


def _response_type(returned: Any) -> Any:
    kinds = tuple(
        get_args(each)[0] if get_origin(each) is Response else each
        for each in union_members(returned) or (returned,)
        if each not in get_args(AnyReply)
    )
    return Union[kinds] if kinds else None  # noqa: UP007
