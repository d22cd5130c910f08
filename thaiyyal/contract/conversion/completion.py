"""Finds the fields that the user's code generates while data is loaded, such as `default_factory=uuid4`.

Data that is completed with those fields gives the same value whenever it is loaded. The other fields stay raw, so a
`__post_init__` that changes one of them is never applied to its own result.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from thaiyyal.contract.conversion.comparison import difference, fields_of, is_same
from thaiyyal.contract.conversion.dumping import dump, to_data
from thaiyyal.contract.conversion.loading import input_names
from thaiyyal.contract.conversion.shapes import (
    ARRAYS,
    JSON_SCALARS,
    MAPPINGS,
    ConversionError,
    Shape,
    is_model,
    shape_of,
)

Path = tuple[str | int, ...]
Additions = Sequence[Sequence[Any]]
"""`[path, data, is unset]` for each generated field. An unset field is not in its model's `model_fields_set`."""

_EMPTY_FACTORIES: Final = (None, dataclasses.MISSING, *ARRAYS.values(), *MAPPINGS.values(), str, int, float)
_SHAPES_MAX: Final = 2000


class _Field(NamedTuple):
    record: Any
    name: str
    value: Any

    @property
    def is_unset(self) -> bool:
        return is_model(type(self.record)) and self.name not in self.record.model_fields_set


def may_generate(hint: Any) -> bool:
    """Return whether loading this type runs a factory, a validator or a `__post_init__`."""
    return hint not in JSON_SCALARS and _may_generate(shape_of(hint))


@lru_cache(4096)
def _may_generate(root: Shape) -> bool:
    pending = [root]
    seen: set[Shape] = set()
    for shape in pending:
        if shape in seen or len(seen) > _SHAPES_MAX:
            continue
        seen.add(shape)
        pending += [*shape.parts, *shape.fields.values()]
        if not shape.is_record:
            continue
        declared = getattr(shape.kind, "__dataclass_fields__", {}).values()
        if (
            hasattr(shape.kind, "__post_init__")
            or any(each.default_factory not in _EMPTY_FACTORIES for each in declared)
            or (
                declared
                and not getattr(shape.kind.__init__, "__code__", _NO_CODE).co_filename.startswith("<")
            )
            or _has_functions(getattr(shape.kind, "__pydantic_core_schema__", None))
        ):
            return True
    return False


_NO_CODE: Final = compile("", "<none>", "exec")


def _has_functions(schema: Any) -> bool:
    """Return whether a part of a Pydantic core schema calls Python code during validation."""
    if isinstance(schema, list | tuple):
        return any(map(_has_functions, schema))
    return type(schema) is dict and (
        bool(schema.get("function") or schema.get("post_init") or schema.get("custom_init"))
        or schema.get("default_factory") not in _EMPTY_FACTORIES
        or any(map(_has_functions, schema.values()))
    )


def completed(data: Any, additions: Additions) -> Any:
    """Return the data with these fields added. `data` is not modified."""
    holder, copies = [data], set()
    for path, value, _ in additions:
        part: Any = holder
        keys = [0, *path]
        for key in keys[:-1]:
            if id(part[key]) not in copies:
                part[key] = part[key].copy()
                copies.add(id(part[key]))
            part = part[key]
        part[keys[-1]] = value
    return holder[0]


def _load_completed(data: Any, additions: Additions, load: Callable[[Any], Any]) -> Any:
    value = load(completed(data, additions))
    if unset := {tuple(path) for path, _, is_unset in additions if is_unset}:
        for path, field in _missing_fields(data, value, ()):
            if path in unset and is_model(type(field.record)):
                field.record.model_fields_set.discard(field.name)
    return value


def load_repeatably(
    data: Any, known: Additions, load: Callable[[Any], Any], hint: Any, name: str
) -> tuple[Any, Additions]:
    """Return a value, and the additions with which this function gives it again. They start with `known`.

    Raises `ConversionError` if the data does not fit, or if no additions can reproduce the value.
    """

    def attempt(additions: Additions) -> Any:
        return _load_completed(data, [*known, *additions], load)

    value, current = attempt([]), completed(data, known)
    found = dict(_missing_fields(current, value, ()))

    def unchanged_in(other: Any) -> set[Path]:
        fields = _missing_fields(current, other, ())
        return {path for path, each in fields if path in found and is_same(found[path].value, each.value)}

    def additions_of(paths: Any, encode: Callable[[Any], Any] = to_data) -> Additions:
        additions = []
        for path, each in found.items():
            with contextlib.suppress(ConversionError):  # The comparison shows whether the field is needed.
                additions += [[list(path), encode(each.value), each.is_unset]] if path in paths else []
        return additions

    # A clock can give the same value twice, so fields that seem constant are left out only as a last resort.
    candidates: list[Callable[[], Additions]] = [
        lambda: additions_of(found),
        lambda: additions_of(found, _tagged),
        lambda: additions_of(unchanged_in(attempt(additions_of(found, _tagged))), _tagged),
        lambda: additions_of(found.keys() - unchanged_in(attempt([])), _tagged),
        lambda: [[[], dump(value, hint, name), False]],
    ]
    for candidate in candidates:
        with contextlib.suppress(ConversionError):
            if is_same(value, attempt(additions := candidate())):
                return value, [*known, *additions]
    error = difference(value, attempt([]), name)
    raise ConversionError(
        str(error).partition(": ")[0] if error and ": " in str(error) else name,
        "its class generates a value that cannot be recorded, so a replay would get another one; "
        "generate it with the default_factory of a public field, and do not change it afterwards",
    )


def _tagged(value: Any) -> Any:
    try:
        return dump(value, Any)
    except ConversionError:
        return to_data(value)


def _missing_fields(data: Any, value: Any, path: Path) -> Iterator[tuple[Path, _Field]]:
    """Yield the fields of a loaded value that come neither from its data nor from a fixed default."""
    kind = type(value)
    if type(data) not in (dict, list):
        return
    if getattr(kind, "__pydantic_root_model__", False):
        yield from _missing_fields(data, value.root, path)
    elif type(data) is list:
        if isinstance(value, list | tuple | deque):
            for at, pair in enumerate(zip(data, value, strict=False)):
                yield from _missing_fields(*pair, (*path, at))
    elif isinstance(value, Mapping):
        for key, (own, each) in zip(data, value.items(), strict=False):
            yield from _missing_fields(data[key], each if own == key else value.get(key, each), (*path, key))
    elif (fields := fields_of(value)) is not None:
        keys = input_names(kind) if is_model(kind) else {name: name for name in fields}
        for name, key in keys.items():
            each, key = fields[name], name if key not in data and name in data else key
            if data.get(key) not in (None, ""):
                yield from _missing_fields(data[key], each, (*path, key))
            elif not (each == data[key] if key in data else _is_fixed_default(kind, name, each)):
                yield (*path, key), _Field(value, name, each)


def _is_fixed_default(kind: Any, name: str, value: Any) -> bool:
    declared = (kind.model_fields if is_model(kind) else kind.__dataclass_fields__)[name]
    if declared.default_factory in (None, dataclasses.MISSING):
        return is_same(declared.default, value)
    return declared.default_factory in _EMPTY_FACTORIES and not value
