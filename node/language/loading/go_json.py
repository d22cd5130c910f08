"""Decodes JSON into typed fields, with the strictness and error messages of Go's `encoding/json`.

Keys match case-insensitively, the last duplicate wins, and null leaves a field unchanged. As in Go, decoding continues
after a type mismatch, and the first mismatch is reported at the end.

JSON is first parsed with plain Python numbers. If the source text of a number matters (a fraction in an integer field,
or a number out of range), `ExactNumbersNeeded` is raised. The caller then parses again with `NumberText`, which
preserves the text. All functions here accept both forms.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from node.language.steps.base import Field
from node.language.values import Value

_INT64_MIN, _INT64_MAX = -(1 << 63), (1 << 63) - 1


class ExactNumbersNeeded(Exception):
    """The source text of a number is needed, so the caller must parse again with `NumberText`."""


class NumberText(str):
    """The source text of a JSON number."""

    __slots__ = ()


class DuplicateKeyDict(dict[str, Any]):
    """A JSON object with duplicate keys. The dict has the last value of each key, and `pairs` has all."""

    __slots__ = ("pairs",)

    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


def object_from_pairs(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object that preserves duplicate keys. This is the parser's `object_pairs_hook`."""
    found = dict(pairs)
    return found if len(found) == len(pairs) else DuplicateKeyDict(pairs)


def pairs_of(data: Mapping[str, Any]) -> Iterable[tuple[str, Any]]:
    """Return the key-value pairs in source order, including duplicates."""
    return data.pairs if type(data) is DuplicateKeyDict else data.items()


class TypeMismatch(ValueError):
    """A value has the wrong type. `text` is Go's message (`json: cannot unmarshal …`), and `path` locates
    the value.
    """

    def __init__(self, text: str, path: str = "") -> None:
        super().__init__(text)
        self.text = text
        self.path = path


def kind_of(value: Any) -> str:
    """Return Go's name for the type of a JSON value."""
    if value is None:
        return "null"
    if value is True or value is False:
        return "bool"
    if isinstance(value, int | float | NumberText):
        return "number"
    if isinstance(value, str):
        return "string"
    return "object" if isinstance(value, dict) else "array"


def fold_key(key: str) -> str:
    """Case-fold a key as Go does to match field names, including the long s and the Kelvin sign."""
    if not key.isascii():
        key = key.replace("\u017f", "s").replace("\u212a", "k")
    return key.lower()


class GoStructDecoder:
    """Decodes an object into the fields of one Go struct. Collects the first mismatch in `mismatch`."""

    __slots__ = ("mismatch", "name", "prefix")

    def __init__(self, name: str, prefix: str = "") -> None:
        self.name = name
        self.prefix = prefix  # The path of the enclosing field, with a trailing dot.
        self.mismatch: TypeMismatch | None = None

    def record_mismatch(self, value: Any, path: str, go_type: str, *, number: str = "") -> None:
        """Record that `value` has the wrong type, unless a mismatch is already recorded."""
        if self.mismatch is None:
            what = f"number {number}" if number else kind_of(value)
            where = f"{self.name}.{self.prefix}{path}"
            text = f"json: cannot unmarshal {what} into Go struct field {where} of type {go_type}"
            self.mismatch = TypeMismatch(text, self.prefix + path)

    def string(self, value: Any, path: str, go_type: str = "string") -> str | None:
        if type(value) is str:
            return value
        if value is not None:
            self.record_mismatch(value, path, go_type)
        return None

    def number(self, value: Any, path: str) -> float | None:
        if type(value) is float or type(value) is int:
            return _float(value)
        if type(value) is NumberText:
            number = float(value)
            if number - number == 0.0:
                return number
            self.record_mismatch(value, path, "float64", number=value)
        elif value is not None:
            self.record_mismatch(value, path, "float64")
        return None

    def integer(self, value: Any, path: str, go_type: str = "int") -> int | None:
        if type(value) is int and _INT64_MIN <= value <= _INT64_MAX:
            return value
        if type(value) is float or type(value) is int:
            raise ExactNumbersNeeded
        if type(value) is NumberText:
            if (
                value.removeprefix("-").isdigit()
                and len(value) <= 20
                and _INT64_MIN <= int(value) <= _INT64_MAX
            ):
                return int(value)
            self.record_mismatch(value, path, go_type, number=value)
        elif value is not None:
            self.record_mismatch(value, path, go_type)
        return None

    def boolean(self, value: Any, path: str) -> bool | None:
        if value is True or value is False:
            return bool(value)
        if value is not None:
            self.record_mismatch(value, path, "bool")
        return None

    def anything(self, value: Any, path: str) -> Value:
        """Decode any JSON value, and convert its numbers to floats."""
        if type(value) is str or value is None or value is True or value is False:
            return value
        if type(value) is int or type(value) is float:
            return _float(value)
        if type(value) is list:
            return [self.anything(item, path) for item in value]
        if isinstance(value, dict):
            return {key: self.anything(item, path) for key, item in value.items()}
        return self.number(value, path)

    def any_number(self, value: Any, path: str) -> float | None:
        value = self.anything(value, path)
        return value if type(value) is float else None

    def array(self, value: Any, path: str, go_type: str) -> list[Any] | None:
        if type(value) is list:
            return value
        if value is not None:
            self.record_mismatch(value, path, go_type)
        return None

    def string_list(self, value: Any, path: str) -> list[str] | None:
        items = self.array(value, path, "[]string")
        if items is None:
            return None
        return [self.string(item, path) or "" for item in items]

    def struct_list(
        self, value: Any, path: str, go_type: str, make: Callable[[Any], Any]
    ) -> list[Any] | None:
        items = self.array(value, path, "[]" + go_type)
        if items is None:
            return None
        found = []
        for item in items:
            if item is not None and not isinstance(item, dict):
                self.record_mismatch(item, path, go_type)
                item = None
            found.append(make(item))
        return found

    def cases(self, value: Any, path: str) -> list[dict[str, Any]] | None:
        return self.struct_list(value, path, "types.SwitchCase", lambda item: self._case(item, path))

    def _case(self, item: Mapping[str, Any] | None, path: str) -> dict[str, Any]:
        inner = GoStructDecoder("SwitchCase", f"{self.prefix}{path}.")
        case: dict[str, Any] = {"when": "", "output_path": None, "is_default": False}
        for key, value in pairs_of(item or {}):
            match fold_key(key):
                case "when" if value is not None:
                    case["when"] = inner.string(value, "when") or ""
                case "output_path":
                    case["output_path"] = inner.string(value, "output_path")
                case "is_default" if value is not None:
                    case["is_default"] = inner.boolean(value, "is_default") or False
        self.mismatch = self.mismatch or inner.mismatch
        return case

    def context_values(self, value: Any, path: str) -> list[dict[str, Any]] | None:
        go_type = "types.ContextVariableValue"
        return self.struct_list(value, path, go_type, lambda item: self._context_value(item, path))

    def _context_value(self, item: Mapping[str, Any] | None, path: str) -> dict[str, Any]:
        inner = GoStructDecoder("ContextVariableValue", f"{self.prefix}{path}.")
        entry: dict[str, Any] = {"name": "", "value": None, "type": ""}
        for key, value in pairs_of(item or {}):
            name = fold_key(key)
            if name == "value":
                entry["value"] = inner.anything(value, "value")
            elif name in ("name", "type") and value is not None:
                entry[name] = inner.string(value, name) or ""
        self.mismatch = self.mismatch or inner.mismatch
        return entry


def _float(value: float) -> float:
    try:
        number = float(value)
    except OverflowError:
        raise ExactNumbersNeeded from None
    if number - number != 0.0:
        raise ExactNumbersNeeded
    return number


_DECODERS: Final[Mapping[str, Callable[[GoStructDecoder, Any, str], Any]]] = {
    "string": GoStructDecoder.string,
    "number": GoStructDecoder.number,
    "integer": GoStructDecoder.integer,
    "int64": lambda struct, value, path: struct.integer(value, path, "int64"),
    "bool": GoStructDecoder.boolean,
    "any": GoStructDecoder.anything,
    "any_number": GoStructDecoder.any_number,
    "duration": GoStructDecoder.string,
    "string_list": GoStructDecoder.string_list,
    "cases": GoStructDecoder.cases,
    "context_values": GoStructDecoder.context_values,
}
_LIST_KINDS = frozenset({"string_list", "cases", "context_values"})


class FieldTable:
    """Decodes the `data` objects of one step type. Each type has one instance."""

    __slots__ = ("_by_name", "_empty", "_required", "name")

    def __init__(self, name: str, fields: tuple[Field, ...]) -> None:
        self.name = name
        self._empty = {field.name: None for field in fields}
        self._by_name = {field.name: (field.name, _DECODERS[field.kind]) for field in fields}
        self._required = tuple((field.name, field.kind) for field in fields if field.required)

    def decode(self, data: Mapping[str, Any]) -> dict[str, Any]:
        """Return all fields by name, with None for those that are absent or null.

        Raises `TypeMismatch` if a value has the wrong type or a required field is missing.
        """
        struct = GoStructDecoder(self.name)
        found: dict[str, Any] = dict(self._empty)
        by_name = self._by_name
        non_numeric: set[str] = set()  # `any_number` fields that are present but decode to None.
        for key, value in pairs_of(data):
            entry = by_name.get(key)
            if entry is None:
                folded = fold_key(key)
                entry = by_name.get(folded)
                if entry is None:
                    if folded == "label" and value is not None and type(value) is not str:
                        struct.record_mismatch(value, "CommonData.label", "string")
                    continue
            name, decode = entry
            decoded = None if value is None else decode(struct, value, name)
            found[name] = decoded
            if decoded is None and value is not None:
                non_numeric.add(name)
        if struct.mismatch is not None:
            raise struct.mismatch
        for name, kind in self._required:
            missing = found[name] is None and name not in non_numeric
            if missing or (kind in _LIST_KINDS and not found[name]):
                raise TypeMismatch(f"missing required field: {name}", name)
        return found
