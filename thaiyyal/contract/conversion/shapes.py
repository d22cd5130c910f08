"""Resolves annotations to *shapes*, in which aliases, type variables and quoted names have been replaced."""

from __future__ import annotations

import collections.abc as abc
import dataclasses
import inspect
import typing
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, cached_property
from pathlib import PurePath
from types import NoneType
from typing import Any, Final, Literal, NamedTuple, Union, get_args, get_origin
from uuid import UUID

from thaiyyal.contract.introspection import annotation_namespace
from thaiyyal.contract.lazy_names import annotations_of, deferred_part, signature_of
from thaiyyal.contract.type_hints import (
    AnnotationReader,
    bind_variables,
    extra_items_of,
    union_members,
    variables_of,
)

TAG: Final = "$python"
"""The key that names the type of a stored value, where the receiver's annotation cannot tell."""
UNSET: Final = "$unset"
"""The key that lists the fields of a Pydantic model that were not set explicitly."""
NOT_IN_HISTORY: Final = (
    "a secret would be stored in the history; read it with ctx.secret() in the step instead"
)

JSON_SCALARS: Final = (str, int, bool, float, NoneType)
SCALARS: Final = (Decimal, UUID, datetime, date, time, timedelta, PurePath, Enum, bytes, bytearray)
ARRAYS: Final[dict[Any, type]] = {
    **{kind: kind for kind in (list, tuple, set, frozenset, deque)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
MAPPINGS: Final[dict[Any, type]] = {
    **{kind: kind for kind in (dict, frozendict, defaultdict, OrderedDict, Counter)},
    **dict.fromkeys((abc.Mapping, abc.MutableMapping), dict),
}
_EMPTY: Final = (typing.NoReturn, typing.Never)
_WRAPPERS: Final = (typing.Annotated, typing.Required, typing.NotRequired, typing.ReadOnly, typing.Final)
_SHAPES_MAX: Final = 2000  # in one annotation; a generic record can refer to ever larger types


class ConversionError(ValueError):
    """Raised for a value that does not fit its type. The message starts with the path of the field."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path.removeprefix('.')}: {reason}" if path else reason)


class _Scope(NamedTuple):
    """Annotates a hint with the function or class in whose module its quoted names are defined."""

    owner: Any


class _Undefined:
    """The base of a class that stands for a name which exists only for type checkers."""

    def __class_getitem__(cls, _: object) -> type:
        return cls


class Shape:
    """A resolved annotation. `kind` is a class, `Any`, `Union` or `Literal`. Its parts are resolved on first use."""

    def __init__(self, hint: Any, owner: Any, metadata: tuple[Any, ...]) -> None:
        self.hint, self._owner, self.metadata = hint, owner, metadata
        kind = get_origin(hint) or hint
        self.kind: Any = kind
        self.name: str = getattr(self.kind, "__name__", str(hint))
        is_class = isinstance(kind, type)
        self.is_model = is_class and is_model(kind)
        self.is_named_tuple = is_class and issubclass(kind, tuple) and hasattr(kind, "_fields")
        self.is_typed_dict = is_class and hasattr(kind, "__required_keys__")
        self._extra_items = extra_items_of(kind) if self.is_typed_dict else None
        self.is_closed = self._extra_items in _EMPTY
        self.is_dataclass = is_class and dataclasses.is_dataclass(kind)
        self.is_record = self.is_model or self.is_typed_dict or self.is_dataclass
        self.is_pydantic_type = is_class and is_pydantic_type(kind)
        self.rules = tuple(
            each
            for part in metadata
            for each in (part.metadata if is_field(part) else [part])
            if library_of(type(each)) and type(each).__name__ != "Discriminator"
        )
        """The constraints and validators in the metadata."""
        self.is_fixed_tuple = self.is_named_tuple or (
            kind is tuple and get_args(hint)[-1:] not in ((), (...,))
        )
        self.is_known = (
            self.is_record
            or self.is_named_tuple
            or self.kind in (Any, Union, Literal, *JSON_SCALARS, *ARRAYS, *MAPPINGS)
            or (is_class and issubclass(kind, SCALARS))
        )

    @cached_property
    def parts(self) -> tuple[Shape, ...]:
        """The members of a union, the items of an array, the key and the value of a mapping, or `extra_items`."""
        if self._extra_items is not None and not self.is_closed:
            extra = bind_variables(_evaluated(self._extra_items, self.kind), variables_of(self.hint))
            return (shape_of(extra, self.kind),)
        if self.is_named_tuple:
            return tuple(self.fields.values())
        if self.kind is not Union and self.kind not in ARRAYS and self.kind not in MAPPINGS:
            return ()
        arguments = union_members(self.hint) if self.kind is Union else get_args(self.hint)
        parts = [shape_of(each, self._owner) for each in arguments if each is not ...]
        if self.kind is Union:
            groups = [each.parts if each.kind is Union and not each.rules else [each] for each in parts]
            return tuple(dict.fromkeys(each for group in groups for each in group))
        return (*parts, *[shape_of(Any)] * ((2 if self.kind in MAPPINGS else 1) - len(parts)))

    @cached_property
    def fields(self) -> dict[str, Shape]:
        """The fields of a record or a named tuple."""
        if self.is_model:
            if not self.kind.__pydantic_complete__:
                self.kind.model_rebuild(raise_errors=False)
            return {name: shape_of(each.annotation) for name, each in self.kind.model_fields.items()}
        if not self.is_record and not self.is_named_tuple:
            return {}
        hints = dict.fromkeys(getattr(self.kind, "_fields", ()), Any) | _class_hints(self.hint)
        names = getattr(self.kind, "__dataclass_fields__", hints)
        found = {name: shape_of(hints[name], self._owner) for name in names}
        return {name: each for name, each in found.items() if each.kind is not typing.ClassVar}

    @cached_property
    def required(self) -> frozenset[str]:
        """The fields of a dataclass, a `TypedDict` or a named tuple that have no default."""
        if not self.is_typed_dict:
            parameters = signature_of(self.kind).parameters.values()
            return frozenset(
                each.name
                for each in parameters
                if each.default is each.empty and each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
            )
        # For quoted annotations, `__required_keys__` reflects only `total`.
        return frozenset(
            name
            for name, each in self.fields.items()
            if typing.Required in each.metadata
            or (name in self.kind.__required_keys__ and typing.NotRequired not in each.metadata)
        )


def is_model(kind: type) -> bool:
    """Return whether a class is a Pydantic model, without importing Pydantic."""
    return hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_validate")


def library_of(kind: type) -> str:
    """Return the name of the validation library that defines a class or one of its bases, or ""."""
    names = {each.__module__.partition(".")[0].removesuffix("_core") for each in kind.__mro__}
    if hasattr(kind, "__get_pydantic_core_schema__"):
        return "pydantic"
    return next((each for each in ("pydantic", "annotated_types", "msgspec") if each in names), "")


def is_pydantic_type(kind: type) -> bool:
    """Return whether a class is a type of Pydantic, such as `HttpUrl`, but no secret and no `ImportString`."""
    return kind.__module__.startswith(("pydantic.", "pydantic_core")) and not (
        is_model(kind) or hasattr(kind, "get_secret_value") or kind.__name__ == "ImportString"
    )


def is_field(value: Any) -> bool:
    """Return whether a value is the result of Pydantic's `Field(…)`."""
    return type(value).__name__ == "FieldInfo" and library_of(type(value)) == "pydantic"


_shapes: Final[dict[Any, Shape]] = {}


def shape_of(hint: Any, owner: Any = None) -> Shape:
    """Return the shape of an annotation. Quoted names are looked up in the module of `owner`."""
    owner = owner if _needs_owner(hint) else None
    try:
        return _shapes.get((hint, owner)) or _shapes.setdefault((hint, owner), _resolve(hint, owner))
    except TypeError:  # `Annotated` can hold objects that have no hash.
        return _resolve(hint, owner)


def _needs_owner(hint: Any) -> bool:
    return isinstance(hint, str | typing.ForwardRef) or hint is typing.Self or bool(get_args(hint))


def _resolve(hint: Any, owner: Any) -> Shape:
    metadata: tuple[Any, ...] = ()
    while True:
        hint = _evaluated(hint, owner)
        origin, arguments = get_origin(hint), get_args(hint)
        if origin in _WRAPPERS:
            hint, metadata = arguments[0], (*metadata, origin, *arguments[1:])
            owner = next((each.owner for each in arguments[1:] if isinstance(each, _Scope)), owner)
        elif hint is typing.Self and isinstance(owner, type):
            hint = owner
        elif isinstance(hint, typing.NewType):
            hint = hint.__supertype__
        elif isinstance(hint, typing.TypeVar):
            hint = deferred_part(hint, "bound") or Any
        elif type(owner_alias := origin or hint).__name__ == "TypeAliasType":
            owner = owner_alias
            hint = bind_variables(_evaluated(deferred_part(owner, "value"), owner), variables_of(hint))
        else:
            is_any = hint in (
                *_EMPTY,
                object,
                inspect.Parameter.empty,
                abc.Hashable,
                typing.Hashable,
                typing.Final,
            )
            return Shape(Any if is_any else str if hint is typing.LiteralString else hint, owner, metadata)


def _evaluated(hint: Any, owner: Any) -> Any:
    if not isinstance(hint, str | typing.ForwardRef):
        return NoneType if hint is None else hint
    own = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    if isinstance(owner, type):
        own |= {name: each for name, each in vars(owner).items() if isinstance(each, type)} | {
            owner.__name__: owner
        }
    try:
        reader = AnnotationReader({**annotation_namespace(owner), **own})
        return reader.evaluated(hint, lambda name: type(name, (_Undefined,), {}))
    except Exception:
        return type(hint if isinstance(hint, str) else hint.__forward_arg__, (_Undefined,), {})


def _class_hints(hint: Any) -> dict[str, Any]:
    kind = get_origin(hint) or hint
    variables = variables_of(hint)
    found: dict[str, Any] = {}
    for base in reversed(vars(kind).get("__orig_bases__", kind.__bases__)):
        if isinstance(origin := get_origin(base) or base, type) and origin.__module__ != "typing":
            found |= _class_hints(bind_variables(base, variables))
    for name, each in annotations_of(kind).items():
        if name not in found or not hasattr(
            kind, "__required_keys__"
        ):  # A TypedDict repeats its bases' fields.
            default = getattr(getattr(kind, "__dataclass_fields__", {}).get(name), "default", ...)
            found[name] = _scoped(bind_variables(_evaluated(each, kind), variables), kind, default)
    return found


def _scoped(hint: Any, owner: Any, default: Any) -> Any:
    """Return the hint of a field or a parameter. A default of None makes it optional."""
    if typing.ClassVar in (hint, get_origin(hint)):
        return hint
    hint = hint.type if isinstance(hint, dataclasses.InitVar) else hint
    hint = typing.Annotated[hint, _Scope(owner)] if _needs_owner(hint) else hint
    return Union[hint, None] if default is None and hint is not Any else hint  # noqa: UP007 - `|` needs a class


def resolved(annotation: Any, owner: Any, default: Any = ...) -> Any:
    """Return a hint that needs no namespace, for an annotation of a function or a class."""
    return _scoped(_evaluated(annotation, owner), owner, default)


@cache
def hints_of(function: abc.Callable[..., Any]) -> dict[str, Any]:
    """Return the annotation of each parameter of a function, and of its result as `return`. The default is `Any`."""
    signature = signature_of(function)
    hints = {name: (each.annotation, each.default) for name, each in signature.parameters.items()}
    return {
        name: Any if each is signature.empty else resolved(each, function, default)
        for name, (each, default) in (hints | {"return": (signature.return_annotation, ...)}).items()
    }


def problem_of(hint: Any, name: str = "", *, is_sent: bool = True) -> str:
    """Return why values of this type cannot be stored, or "". Secrets are refused only if Python code sends them."""
    pending, seen = [(shape_of(hint), name, False)], set[Shape]()
    for shape, path, is_in_model in pending:
        if shape in seen or len(seen) > _SHAPES_MAX:
            continue
        seen.add(shape)
        reason = ""
        if is_sent and hasattr(shape.kind, "get_secret_value"):
            reason = NOT_IN_HISTORY
        elif isinstance(shape.kind, type) and issubclass(shape.kind, _Undefined):
            reason = f"{shape.name} is not defined when the code runs; import it outside `if TYPE_CHECKING`"
        elif (
            is_sent
            and shape.is_dataclass
            and (lost := shape.required - {each.name for each in dataclasses.fields(shape.kind)})
        ):
            reason = f"{shape.name} cannot be restored, because its constructor needs {min(lost)}, which is not a field"
        elif not (shape.is_known or shape.is_pydantic_type or is_in_model):  # Pydantic knows further types.
            reason = f"a value of type {shape.name} cannot be stored; use a dataclass or plain data"
        if reason:
            return str(ConversionError(path, reason))
        pending += [(each, path, is_in_model) for each in shape.parts]
        pending += [
            (each, f"{path}.{key}", is_in_model or shape.is_model) for key, each in shape.fields.items()
        ]
    return ""
