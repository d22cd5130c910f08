"""Generates the documentation site's HTTP route reference from the OpenAPI document."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from node.api.openapi.document import build_openapi_document as describe
from node.features.api import routes, schemas, tags

_HEAD: Final = """\
# HTTP API, route by route

This page is generated from the OpenAPI document that every node serves at `/v1/openapi.json`. Required parameters and
fields are shown in bold.

See [HTTP API](api.md) for how to authenticate, start executions, wait for results and retry requests safely.
[Permissions](permissions.md) lists the roles that have each permission.
"""

Json = dict[str, Any]


def document() -> str:
    """Return the page as Markdown."""
    return page(json.loads(json.dumps(describe(routes(), schemas(), tags(), version=""))))


def page(whole: Json) -> str:
    """Render an OpenAPI document with a section for each tag, and a subsection for each operation and schema."""
    by_tag: dict[str, list[str]] = {tag["name"]: [] for tag in whole.get("tags", ())}
    for path, methods in whole["paths"].items():
        for method, operation in methods.items():
            text = "\n".join(_operation(f"{method.upper()} {path}", operation))
            by_tag.setdefault(operation["tags"][0], []).append(text)
    parts = [_HEAD]
    for tag, operations in by_tag.items():
        parts += [f"## {tag[0].upper()}{tag[1:]}\n", *operations]
    parts.append("## Schemas\n")
    parts += [
        "\n".join(_schema(name, schema)) for name, schema in sorted(whole["components"]["schemas"].items())
    ]
    return "\n".join(parts)


def _operation(title: str, operation: Json) -> Iterator[str]:
    yield f"### `{title}`\n"
    yield f"{operation['summary'].rstrip('.')}.\n"
    if permission := operation.get("x-permission"):
        yield f"Permission: `{permission}`.\n"
    if parameters := operation.get("parameters"):
        yield "| Parameter | Location | Type | Description |\n| --- | --- | --- | --- |"
        for each in parameters:
            name = f"**`{each['name']}`**" if each.get("required") else f"`{each['name']}`"
            yield f"| {name} | {each['in']} | {kind(each['schema'])} | {_cell(each.get('description', ''))} |"
        yield ""
    if body := operation.get("requestBody"):
        kinds = ", ".join(f"{_content(content)} (`{media}`)" for media, content in body["content"].items())
        yield f"Request body: {kinds}{'' if body.get('required') else ', optional'}.\n"
    answers: dict[str, list[str]] = {}
    for status, answer in operation["responses"].items():
        kinds = " or ".join(_content(content) for content in answer.get("content", {}).values())
        answers.setdefault(kinds or "no content", []).append("others" if status == "default" else status)
    yield (
        "Responses: "
        + "; ".join(f"{', '.join(statuses)} {kinds}" for kinds, statuses in answers.items())
        + ".\n"
    )


def _content(content: Json) -> str:
    return kind(content.get("schema", {}))


def _schema(name: str, schema: Json) -> Iterator[str]:
    yield f"### {name} object\n"
    if text := schema.get("description"):
        yield f"{text}\n"
    if not (properties := schema.get("properties")):
        yield f"{kind(schema)}\n"
        return
    required = schema.get("required", ())
    yield "| Field | Type | Description |\n| --- | --- | --- |"
    for field, inner in properties.items():
        shown = f"**`{field}`**" if field in required else f"`{field}`"
        yield f"| {shown} | {kind(inner)} | {_cell(inner.get('description', ''))} |"
    yield ""


def kind(schema: Json) -> str:
    """Describe a schema's type in a few words, with links to named schemas."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()}-object)"
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return " or ".join(f"`{value}`" for value in schema["enum"])
    for several in ("anyOf", "oneOf"):
        if several in schema:
            return " or ".join(kind(each) for each in schema[several])
    types = schema.get("type", "any value")
    words = " or ".join(types) if isinstance(types, list) else types
    if "items" in schema and "array" in words:
        return words.replace("array", f"array of {kind(schema['items'])}")
    return words


def _cell(text: str) -> str:
    return " ".join(text.replace("|", "\\|").split())
