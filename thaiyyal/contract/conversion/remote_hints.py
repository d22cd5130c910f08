"""Describes a workflow's annotations as JSON, so that a client without its code can `dump` values for them.

A description is a table with one entry for each type. An entry refers to other entries by their positions.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path, PurePath
from typing import Any, Final, Literal, NotRequired, TypedDict, Union, cast, get_args

from thaiyyal.contract.conversion.comparison import fields_of
from thaiyyal.contract.conversion.dumping import KEPT
from thaiyyal.contract.conversion.loading import TAGGED, input_names
from thaiyyal.contract.conversion.shapes import ARRAYS, JSON_SCALARS, MAPPINGS, Shape, shape_of
from thaiyyal.contract.type_hints import Json
from thaiyyal.files import File

_ENTRIES_MAX: Final = 2000
_UNTAGGED: Final[tuple[Any, ...]] = (*JSON_SCALARS, *ARRAYS, *MAPPINGS, bytes, File, Path, PurePath)
_STANDARD: Final[dict[str, Any]] = TAGGED | {kind.__name__: kind for kind in _UNTAGGED}


def describe(roots: Sequence[Shape]) -> list[Json]:
    """Return the table. It starts with the entries of `roots`, which must be distinct."""
    shapes, table = list(roots), list[Json]()
    positions = {shape: at for at, shape in enumerate(shapes)}

    def position(shape: Shape) -> int:
        shape = shape if shape in positions or len(shapes) < _ENTRIES_MAX else shape_of(Any)
        if shape not in positions:
            positions[shape] = len(shapes)
            shapes.append(shape)
        return positions[shape]

    for shape in shapes:
        entry: Json = {"name": shape.name if shape.is_known else "Any"}
        parts, arguments = shape.parts, get_args(shape.hint)
        if shape.kind is Literal and all(type(each) in JSON_SCALARS for each in arguments):
            entry["values"] = list(arguments)
        elif shape.kind is Literal:
            entry["name"], parts = "Union", tuple(shape_of(type(each)) for each in arguments)
        elif shape.is_record:
            parts = tuple(map(shape_of, arguments))
            keys = input_names(shape.kind) if shape.is_model else {}
            entry["fields"] = {keys.get(name, name): position(each) for name, each in shape.fields.items()}
            entry["required"] = [] if shape.is_model else sorted(shape.required)
            if not shape.is_typed_dict and getattr(shape.kind, "model_config", {}).get("extra") != "allow":
                entry["other_keys"] = sorted(_input_keys(shape) - entry["fields"].keys())
        if parts:
            entry["tuple" if shape.is_fixed_tuple else "parts"] = list(map(position, parts))
        table.append(entry)
    return table


def _input_keys(shape: Shape) -> set[str]:
    """Return all keys that a record reads. Its description has `other_keys` if it drops the rest."""
    if not shape.is_model:
        return set(shape.fields)
    config, keys = shape.kind.model_config, set(input_names(shape.kind).values())
    for name, field in shape.kind.model_fields.items():
        aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
        keys.update(getattr(each, "path", [each])[0] or name for each in aliases)
        keys.update([name] if config.get("populate_by_name") or config.get("validate_by_name") else [])
    return keys


def hint_for(value: Any, table: list[Json], positions: Sequence[int]) -> Any:
    """Return the union of these entries, with the classes that occur in `value`."""
    seen, pending = dict[int, type](), [value]
    for part in pending:
        if type(part) in JSON_SCALARS or id(part) in seen:
            continue
        seen[id(part)] = type(part)
        if isinstance(part, Mapping):
            pending += [*part, *part.values()]
        elif isinstance(part, list | tuple | set | frozenset | deque):
            pending += part
        else:
            pending += (fields_of(part) or {}).values()
    return _hint(json.dumps(table), tuple(positions), frozenset(seen.values()))


@lru_cache(1024)  # The converter retains every hint that it has seen, so equal ones must be reused.
def _hint(text: str, positions: tuple[int, ...], classes: frozenset[type]) -> Any:
    table, hints = json.loads(text), dict[int, Any]()
    known = {kind.__name__: kind for kind in classes}

    def hint_at(at: int) -> Any:
        if at not in hints:
            hints[at] = Any  # This ends a recursion.
            hints[at] = build(table[at])
        return hints[at]

    def build(entry: Json) -> Any:
        name, parts = entry["name"], tuple(map(hint_at, entry.get("parts") or entry.get("tuple", ())))
        kind = None if "fields" in entry else _STANDARD.get(name)
        if "values" in entry or name == "Union":
            return Union[parts] if parts else Literal[tuple(entry["values"])]  # noqa: UP007
        if kind is tuple or ("tuple" in entry and name not in known):
            return tuple[parts] if "tuple" in entry else tuple[parts[0], ...]  # type: ignore[valid-type]
        if kind is not None:
            return kind[parts] if parts else kind
        kept = {*entry["fields"], *entry["other_keys"]} if "other_keys" in entry else None
        if (own := known.get(name)) is not None and (kept is None or _input_keys(shape_of(own)) <= kept):
            is_generic = "parts" in entry and len(getattr(own, "__parameters__", ())) == len(parts)
            return own[parts] if is_generic else own  # type: ignore[index]
        if "fields" not in entry:
            return Any
        fields = {key: hint_at(at) for key, at in entry["fields"].items()}
        optional = {key: NotRequired[fields[key]] for key in fields.keys() - entry["required"]}
        record = cast(Any, TypedDict)(name, fields | optional)
        if kept is not None:
            setattr(record, KEPT, kept)
        return record

    return Union[tuple(map(hint_at, positions))]  # noqa: UP007
