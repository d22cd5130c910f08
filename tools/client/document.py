"""Reads an OpenAPI document, and translates its schemas to Python annotations."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Literal

from tools.client.overlay import Overlay

Json = dict[str, Any]

SNAPSHOT = Path(__file__).parent / "openapi.json"
_SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool"}
_ADVICE = "Correct tools/client/overlay/, or run `python -m tools.client --snapshot`."


class OverlayError(Exception):
    """Raised if the overlay names something that the document lacks."""

    def __init__(self, missing: str) -> None:
        super().__init__(f"The OpenAPI snapshot has no {missing}. {_ADVICE}")


class Document:
    """An OpenAPI document, with the result class of each schema that has one."""

    def __init__(self, content: Json, overlays: Iterable[Overlay]) -> None:
        self._content = content
        self._classes = {
            id(self.schema(result.schema)): result.subclass or name
            for overlay in overlays
            for name, result in overlay.results.items()
        }

    def operation(self, name: str) -> Json:
        """Return an operation by its HTTP method and path."""
        method, path = name.split()
        if (found := self._content["paths"].get(path, {}).get(method.lower())) is None:
            raise OverlayError(f"operation `{name}`")
        return dict(found)

    def schema(self, name: str) -> Json:
        """Return a named schema, or with `NAME.PROPERTY` the object in one of its properties."""
        first, *path = name.split(".")
        try:
            found: Json = self._content["components"]["schemas"][first]
            for key in path:
                found = self.resolve(found["properties"][key])
                found = self.resolve(found.get("items", found))
        except KeyError:
            raise OverlayError(f"schema `{name}`") from None
        return found

    def resolve(self, schema: Json) -> Json:
        """Return the schema behind a reference, or behind a union with null."""
        if "$ref" in schema:
            return self.schema(schema["$ref"].rpartition("/")[2])
        choices = [each for each in schema.get("anyOf", ()) if each != {"type": "null"}]
        return self.resolve(choices[0]) if len(choices) == 1 else schema

    def annotation(self, schema: Json, use: Literal["tuples", "lists", "argument"]) -> str:
        """Return the Python type of a schema. An enum in a result is `str`, because a newer node may add values."""
        if name := self._classes.get(id(schema)):
            return name + (" | None" if "null" in schema.get("type", ()) else "")
        if "$ref" in schema:
            return self.annotation(self.resolve(schema), use)
        if "enum" in schema:
            values = [each for each in schema["enum"] if each is not None]
            kind = f"Literal{values}" if use == "argument" else type(values[0]).__name__
            return kind + (" | None" if None in schema["enum"] else "")
        if "anyOf" in schema:
            return " | ".join(dict.fromkeys(self.annotation(each, use) for each in schema["anyOf"]))
        match schema.get("type"):
            case list(kinds):
                return " | ".join(self.annotation(schema | {"type": each}, use) for each in kinds)
            case "array":
                item = self.annotation(schema.get("items", {}), use)
                return f"tuple[{item}, ...]" if use == "tuples" else f"Sequence[{item}]"
            case "object":
                return f"Mapping[str, {self.annotation(schema.get('additionalProperties') or {}, use)}]"
            case "null":
                return "None"
            case kind:
                return _SCALARS.get(str(kind), "Any")


def json_schema(message: Json) -> Json | None:
    """Return the schema of a request body or a response, or None if it has no JSON content."""
    content = message.get("content", {}).get("application/json")
    return None if content is None else content["schema"]


def success_status(operation: Json) -> str:
    """Return the status of an operation's usual response."""
    return str(min(operation["responses"]))


def or_none(annotation: str) -> str:
    """Return an annotation that also allows None."""
    return annotation if annotation == "Any" or annotation.endswith("| None") else f"{annotation} | None"
