"""Converts Python annotations to JSON Schema. An unsupported annotation becomes `{}`, which allows anything."""

from __future__ import annotations

import ast
import builtins
import collections.abc as abc
import contextlib
import dataclasses
import datetime
import decimal
import enum
import inspect
import math
import os
import re
import sys
import textwrap
import typing
import uuid
from collections.abc import Mapping
from typing import Any, Final

from thaiyyal.contract.connections import Connection
from thaiyyal.contract.docstrings import read_docstring, shortened
from thaiyyal.contract.existing_connections import ExistingConnection
from thaiyyal.contract.fields import MARKUP_FLAGS, Code, Flag, Html, Secret
from thaiyyal.contract.lazy_names import annotations_of, deferred_part

Json = dict[str, Any]

depth_max: Final = 6  # nesting depth of types
parts_max: Final = 500  # types visited for one parameter
choices_max: Final = 200  # with more choices, the field gets no `enum`
default_chars_max: Final = 500  # a longer default is not shown

MISSING: Final = inspect.Parameter.empty

_BY_CLASS: Final[tuple[tuple[type | tuple[type, ...], Json], ...]] = (
    (type(None), {"type": "null"}),
    (bool, {"type": "boolean"}),
    (int, {"type": "integer"}),
    (float, {"type": "number"}),
    (decimal.Decimal, {"type": ["number", "string"], "format": "decimal"}),
    (datetime.timedelta, {"type": ["number", "string"], "format": "duration"}),
    (datetime.time, {"type": "string", "format": "time"}),
    ((str, os.PathLike, uuid.UUID), {"type": "string"}),
    ((bytes, bytearray, memoryview), {"x-file": True}),
    (datetime.datetime, {"type": "string", "format": "date-time"}),
    (datetime.date, {"type": "string", "format": "date"}),
    (abc.Mapping, {"type": "object"}),
    ((abc.Sequence, abc.Set), {"type": "array"}),
)
_FIELD_TYPES: Final = {"Code": Code, "Html": Html, "Secret": Secret}
_FLAGS: Final = ("x-code", "x-secret", *MARKUP_FLAGS)
_BOUNDS: Final = {"ge": "minimum", "le": "maximum", "gt": "exclusiveMinimum", "lt": "exclusiveMaximum"}
_SECRET: Final = re.compile(r"secret|token|passw|pwd|credential|auth|key$|dsn|://[^/]*@", re.IGNORECASE)


class _FallbackNamespace(dict[str, Any]):
    """Resolves names that are imported only for type checking: as a field type, from `typing`, or by `undefined`."""

    def __init__(self, names: Mapping[str, Any], undefined: abc.Callable[[str], Any]) -> None:
        super().__init__(names)
        self._undefined = undefined

    def __missing__(self, name: str) -> Any:
        found = _FIELD_TYPES.get(name) or getattr(builtins, name, None) or getattr(typing, name, None)
        return found or self._undefined(name)


class AnnotationReader:
    """Converts one annotation. `names` is the namespace of its module, for evaluating string annotations."""

    def __init__(self, names: Mapping[str, Any]) -> None:
        self._names = names
        self._parts = 0

    def schema(self, hint: Any, depth: int = 0) -> Json:
        """Return the schema of an annotation. This never raises, although annotations are arbitrary user code."""
        self._parts += 1
        if depth > depth_max or self._parts > parts_max:
            return {}
        try:
            return self._read(self.evaluated(hint), depth)
        except Exception, SystemExit:
            return {}

    def evaluated(self, hint: Any, undefined: abc.Callable[[str], Any] = lambda name: Any) -> Any:
        """Evaluate an annotation if it is a string. Exceptions propagate."""
        names = self._names
        for _ in range(3):  # a quoted annotation is quoted twice under postponed evaluation
            if isinstance(hint, typing.ForwardRef) and getattr(hint, "__owner__", None) is not None:
                with contextlib.suppress(Exception):  # Python itself has deferred it, and knows its scope.
                    hint = hint.evaluate()
                    continue
                own = {each.__name__: each for each in getattr(hint.__owner__, "__type_params__", ())}
                names = {**names, **own, **(hint.__extra_names__ or {})}
            if isinstance(hint, typing.ForwardRef):
                hint = hint.__forward_arg__
            if isinstance(hint, str):
                hint = eval(hint, {}, _FallbackNamespace(names, undefined))  # noqa: S307 - its module has already run here
        return type(None) if hint is None else hint

    def _read(self, hint: Any, depth: int) -> Json:
        origin, arguments = typing.get_origin(hint), typing.get_args(hint)
        if origin is typing.Annotated:
            return self.schema(arguments[0], depth) | _metadata_schema(arguments[1:])
        if origin is typing.Literal:
            return _choices(arguments)
        if origin is typing.Union:
            members = [self.schema(argument, depth) for argument in union_members(hint)]
            union = _union(members)
            lost = [key for key in _FLAGS if has_flag(members, key) and not has_flag(union, key)]
            return union | dict.fromkeys(lost, True)
        if origin in (typing.Required, typing.NotRequired, typing.ReadOnly, typing.Final):
            return self.schema(arguments[0], depth)
        if isinstance(hint, typing.NewType):
            return self.schema(hint.__supertype__, depth)
        kind = origin or hint
        if type(kind).__name__ == "TypeAliasType":
            value = self.evaluated(deferred_part(kind, "value"))
            return self.schema(bind_variables(value, variables_of(hint)), depth + 1)
        return self._class_schema(kind, hint, depth) if isinstance(kind, type) else {}

    def _class_schema(self, kind: type, hint: Any, depth: int) -> Json:
        arguments = typing.get_args(hint)
        if issubclass(kind, Connection):
            return {"type": "string", "x-connection": kind.type_name}
        if issubclass(kind, ExistingConnection):
            return {"type": "string", "x-connection": kind.type_name, "x-existing": True}
        if issubclass(kind, enum.Enum):
            return {"type": "integer"} if issubclass(kind, enum.Flag) else _choices(tuple(kind))
        if dataclasses.is_dataclass(kind) or hasattr(kind, "__required_keys__"):
            return self._record_schema(kind, variables_of(hint), depth)
        if hasattr(kind, "model_validate") and "root" not in getattr(kind, "model_fields", ()):
            return {"type": "object"}  # Pydantic validates the fields itself.
        found = next((dict(schema) for base, schema in _BY_CLASS if issubclass(kind, base)), {})
        if kind in (abc.Iterable, abc.Collection):
            found = {"type": "array"}
        is_uniform = len(arguments) == 1 or arguments[1:] == (...,)
        if found.get("type") == "array" and is_uniform and (items := self.schema(arguments[0], depth + 1)):
            found["items"] = items
        if (
            found.get("type") == "object"
            and arguments[1:]
            and (values := self.schema(arguments[1], depth + 1))
        ):
            found["additionalProperties"] = values
        return found

    def _record_schema(self, kind: type, variables: dict[Any, Any], depth: int) -> Json:
        """Return the schema of a dataclass or a `TypedDict`."""
        own = {each.__name__: each for each in kind.__type_params__}
        outer, self._names = self._names, vars(sys.modules.get(kind.__module__, builtins)) | own
        try:
            texts = read_docstring(inspect.cleandoc(kind.__doc__ or "")).texts
            properties, required = {}, []
            for name, hint, default, is_required in self._members(kind):
                description = {"description": texts[name]} if texts.get(name) else {}
                schema = self._member_schema(hint, variables, depth)
                properties[name] = description | schema | public_default(name, default, kind)
                required += [name] if is_required else []
            found: dict[str, Any] = {"type": "object", "properties": properties} | (
                {"required": required} if required else {}
            )
            if (extra := extra_items_of(kind)) not in (None, typing.Never):
                found["additionalProperties"] = self._member_schema(extra, variables, depth) or True
        finally:
            self._names = outer
        return found

    def _member_schema(self, hint: Any, variables: dict[Any, Any], depth: int) -> Json:
        with contextlib.suppress(Exception, SystemExit):
            hint = bind_variables(self.evaluated(hint), variables) if variables else hint
        return self.schema(hint, depth + 1)

    def _members(self, kind: Any) -> abc.Iterator[tuple[str, Any, Any, bool]]:
        if dataclasses.is_dataclass(kind):
            for member in dataclasses.fields(kind):
                has_default = member.default is not dataclasses.MISSING
                is_required = not has_default and member.default_factory is dataclasses.MISSING
                if member.init:
                    yield member.name, member.type, member.default if has_default else MISSING, is_required
            return
        for name, hint in annotations_of(kind).items():
            # for string annotations, `__required_keys__` reflects only `total`
            text = getattr(hint, "__forward_arg__", "")
            is_required = "NotRequired[" not in text and (
                "Required[" in text or name in kind.__required_keys__
            )
            yield name, hint, MISSING, is_required


def union_members(union: Any) -> list[Any]:
    """Return the members of a union without its sentinels, which only stand for an omitted argument."""
    return [each for each in typing.get_args(union) if not isinstance(each, sentinel)]


def variables_of(hint: Any) -> dict[Any, Any]:
    """Return the value of each type variable of a generic class or alias: its argument, or else its default."""
    variables = getattr(typing.get_origin(hint) or hint, "__parameters__", ())
    found = dict(zip(variables, typing.get_args(hint), strict=False))
    for each in variables[len(found) :]:
        if isinstance(each, typing.TypeVar) and each.has_default():
            found[each] = bind_variables(deferred_part(each, "default"), found)
    return found


def bind_variables(hint: Any, variables: dict[Any, Any]) -> Any:
    """Replace the type variables in a hint."""
    if isinstance(hint, typing.TypeVar):
        return variables.get(hint, hint)
    free = getattr(hint, "__parameters__", ()) if typing.get_origin(hint) else ()
    return hint[tuple(variables.get(each, each) for each in free)] if free else hint


def extra_items_of(kind: Any) -> Any:
    """Return the type of the undeclared keys of a `TypedDict`: `Never` if it is closed, or None if it is open."""
    if getattr(kind, "__closed__", None):
        return typing.Never
    extra = getattr(kind, "__extra_items__", typing.NoExtraItems)
    if extra is not typing.NoExtraItems:
        return type(None) if extra is None else extra
    bases = (typing.get_origin(each) or each for each in getattr(kind, "__orig_bases__", ()))
    return next(filter(None, map(extra_items_of, bases)), None)


def has_flag(schema: Any, key: str) -> bool:
    """Return whether the flag `key` is set anywhere in the schema."""
    if isinstance(schema, dict):
        return schema.get(key) is True or has_flag(list(schema.values()), key)
    return isinstance(schema, list) and any(has_flag(each, key) for each in schema)


def _metadata_schema(metadata: abc.Sequence[Any]) -> Json:
    """Return the schema keywords for `Annotated` metadata.

    A string is a description. Objects with `description`, `ge`, `le` and similar attributes come from annotated-types,
    msgspec and pydantic.
    """
    found: Json = {}
    for part in metadata:
        if isinstance(part, Flag):
            found[part.key] = True
        inner = getattr(part, "metadata", None)
        for each in (part, *(inner if isinstance(inner, list) else ())):
            texts = (each, getattr(each, "description", None), getattr(each, "documentation", None))
            if text := next((text for text in texts if isinstance(text, str)), ""):
                found["description"] = shortened(text)
            bounds = {key: getattr(each, name, None) for name, key in _BOUNDS.items()}
            found |= {key: bound for key, bound in bounds.items() if _is_number(bound)}
    return found


def _is_number(value: Any) -> bool:
    return (type(value) is int and abs(value) < 2**63) or (type(value) is float and math.isfinite(value))


def _scalar_type(value: Any) -> str | None:
    """Return the JSON type of a scalar, or None if the value is not a JSON scalar."""
    if _is_number(value):
        return "integer" if type(value) is int else "number"
    if type(value) is str:
        return "string" if value == value.encode("utf-8", "replace").decode() else None
    return {bool: "boolean", type(None): "null"}.get(type(value))


def _choices(given: abc.Sequence[Any]) -> Json:
    values = [each.value if isinstance(each, enum.Enum) else each for each in given]
    kinds = [_scalar_type(value) for value in values]
    if not values or None in kinds:
        return {}
    schema = _union([{"type": kind} for kind in kinds])
    return {**schema, "enum": values} if len(values) <= choices_max else schema


def _union(members: abc.Sequence[Json]) -> Json:
    """Merge the schemas of a union. A sole non-null member keeps its details, and several keep only their types."""
    others = [member for member in members if member.get("type") != "null"]
    if len(others) == 1 and "type" not in others[0]:
        return others[0]
    if any("type" not in member for member in members):
        return {}
    kinds = [kind for member in members for kind in _as_list(member["type"])]
    kinds = [kind for kind in dict.fromkeys(kinds) if kind != "integer" or "number" not in kinds]
    found = (dict(others[0]) if len(others) == 1 else {}) | {"type": kinds[0] if len(kinds) == 1 else kinds}
    if others and all("enum" in member for member in others):
        values = [value for member in others for value in member["enum"] if value is not None]
        found["enum"] = [*values, *([None] if "null" in kinds else [])]
    return found


def _as_list(kind: str | list[str]) -> list[str]:
    return [kind] if isinstance(kind, str) else kind


def public_default(name: str, value: Any, owner: Any) -> Json:
    """Return `{"default": …}` if the default is safe to show to every user of the node, or else `{}`.

    A default may be a secret from the environment, so a string is shown only if it is a literal in the source of
    `owner`.
    """
    if isinstance(value, enum.Enum):
        return {"default": value.value} if _scalar_type(value.value) else {}
    if type(value) is bool:
        return {"default": value}
    parts = value if type(value) in (list, tuple) else [value]
    if value is None or len(parts) > choices_max or not all(map(_scalar_type, parts)) or _SECRET.search(name):
        return {}
    texts = {part for part in parts if type(part) is str}
    if sum(map(len, texts)) > default_chars_max or any(map(_SECRET.search, texts)):
        return {}
    if texts and not texts <= _source_literals(owner):
        return {}
    return {"default": list(value) if type(value) is tuple else value}


def _source_literals(owner: Any) -> set[Any]:
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(owner)))
    except OSError, TypeError, ValueError, SyntaxError:
        return set()
    return {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)}
