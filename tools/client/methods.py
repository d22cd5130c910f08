"""Renders a method that sends one request, from its operation."""

from __future__ import annotations

import ast
import re
from typing import Literal, NamedTuple

from tools.client.document import Document, Json, OverlayError, json_schema, or_none, success_status
from tools.client.overlay import Method
from tools.client.source import docstring, indent


class Place(NamedTuple):
    """The part of a request that carries a value, and the schema of the value."""

    part: Literal["path", "query", "body"]
    schema: Json


def render_method(name: str, method: Method, document: Document, classes: set[str]) -> list[str]:
    """Return the lines of an async method. `classes` has the names of all result classes."""
    operation = document.operation(method.operation)
    places = request_places(operation, document)
    http_method, path = method.operation.split()
    signature = parse_parameters(method.parameters)
    statements: dict[str, list[str]] = {"query": [], "body": []}

    def find_place(key: str) -> Place:
        if key not in places:
            raise OverlayError(f"parameter or body field `{key}` in `{method.operation}`")
        return places[key]

    for parameter, default in with_defaults(signature):
        argument, key = parameter.arg, method.json_keys.get(parameter.arg, parameter.arg)
        place = Place("body", {"type": "object"}) if argument == method.body else find_place(key)
        kind = method.types.get(argument, argument_type(place, default, document))
        parameter.annotation = ast.Name(kind)
        if place.part == "path":
            segment = f"{argument}:d" if kind == "int" else f"quote({argument}, safe='')"
            path = path.replace(f"{{{key}}}", f"{{{segment}}}")
        elif argument != method.body:
            statements[place.part] += _assignment(argument, kind, key, place, method)
    for key, value in method.fixed.items():
        statements[part := find_place(key).part].append(f"_{part}[{key!r}] = {value!r}")

    body = docstring(method.doc or operation["summary"])
    arguments = [f'f"{path}"' if "{" in path else f'"{path}"']
    for target, values in (("query", "str"), ("body", "Any")):
        if statements[target]:
            body += [f"_{target}: dict[str, {values}] = {{}}", *statements[target]]
            arguments.append(f"{target}=_{target}")
    arguments += [f"body={method.body}"] if method.body else []
    arguments += [f"{option}={value!r}" for option, value in method.options.items()]
    if method.all_pages:
        request = f"await all_items(self._connection, {', '.join(arguments)})"
    else:
        request = f"await self._connection.call({http_method!r}, {', '.join(arguments)})"
    returns, ending = _return_result(request, method, document, classes)
    return [f"async def {name}({ast.unparse(signature)}) -> {returns}:", *indent(body + ending)]


def request_places(operation: Json, document: Document) -> dict[str, Place]:
    """Return the place of each parameter and body field of an operation."""
    body = document.resolve(json_schema(operation.get("requestBody", {})) or {})
    places = {key: Place("body", schema) for key, schema in body.get("properties", {}).items()}
    return places | {
        each["name"]: Place(each["in"], each["schema"]) for each in operation.get("parameters", ())
    }


def parse_parameters(parameters: str) -> ast.arguments:
    """Parse the signature of a method, which is given without `self`."""
    [function] = ast.parse(f"def method(self, {parameters}): ...").body
    assert isinstance(function, ast.FunctionDef)
    return function.args


def with_defaults(signature: ast.arguments) -> list[tuple[ast.arg, str | None]]:
    """Return each parameter after `self`, with the source of its default."""
    required = [None] * (len(signature.args) - len(signature.defaults))
    defaults = [*required, *signature.defaults, *signature.kw_defaults]
    pairs = zip([*signature.args, *signature.kwonlyargs], defaults, strict=True)
    return [(parameter, ast.unparse(default) if default else None) for parameter, default in pairs][1:]


def argument_type(place: Place, default: str | None, document: Document) -> str:
    """Return the annotation of a parameter. It allows None only if that is the default."""
    if default in ("True", "False"):
        return "bool"
    kind = document.annotation(place.schema, "argument").removesuffix(" | None")
    return or_none(kind) if default == "None" else kind


def result_type(method: Method, document: Document) -> str:
    """Return the annotation of a method's response, or of the property that it unwraps."""
    schema = _response_schema(method, document)
    if schema is None:
        return "None"
    if key := "items" if method.all_pages else method.unwrap:
        return document.annotation(_response_property(key, method, document), "tuples")
    return document.annotation(schema, "tuples")


def _response_schema(method: Method, document: Document) -> Json | None:
    operation = document.operation(method.operation)
    return json_schema(operation["responses"][success_status(operation)])


def _response_property(key: str, method: Method, document: Document) -> Json:
    properties = document.resolve(_response_schema(method, document) or {}).get("properties", {})
    if key not in properties:
        raise OverlayError(f"property `{key}` in the response of `{method.operation}`")
    found: Json = properties[key]
    return found


def _assignment(argument: str, kind: str, key: str, place: Place, method: Method) -> list[str]:
    """Return the statement that puts an argument into the query or the body."""
    is_flag = place.part == "query" and kind == "bool"
    if place.part == "query":
        value = "'1'" if is_flag else f"str({argument})"
    elif kind.startswith("Sequence["):
        value = f"[*{argument}]"
    else:
        value = f"{{**{argument}}}" if kind.startswith("Mapping[") else argument
    statement = [f"_{place.part}[{key!r}] = {value}"]
    if is_flag or argument in method.omit_empty:
        return [f"if {argument}:", *indent(statement)]
    if kind.endswith("| None") and argument not in method.send_none:
        return [f"if {argument} is not None:", *indent(statement)]
    return statement


def _return_result(
    request: str, method: Method, document: Document, classes: set[str]
) -> tuple[str, list[str]]:
    """Return a method's return annotation, and the statements that send the request and return the result."""
    kind = method.returns or result_type(method, document)
    if kind == "None":
        return kind, [request]
    value = f"response[{method.unwrap!r}]" if method.unwrap else "response"
    if items := re.fullmatch(r"tuple\[(.*), \.\.\.\]", kind):
        value = f"decode_all({items[1]}, {value})" if items[1] in classes else f"tuple({value})"
    else:
        value = f"decode({kind}, {value})" if kind in classes else f"cast({kind!r}, {value})"
    if method.cursor:
        cursor = document.annotation(_response_property(method.cursor, method, document), "tuples")
        kind, value = f"tuple[{kind}, {cursor}]", f"{value}, response[{method.cursor!r}]"
    return kind, [f"response = {request}", f"return {value}"]
