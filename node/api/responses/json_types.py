"""Renders a value as JSON, according to its declared type and the annotations of node/schema/json_fields.py.

A renderer is built once for each type. It converts a value to data for the JSON encoder. Only declared fields are
rendered, so a subclass cannot add any by accident. A typed dict is the exception: it keeps all of its keys.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from types import NoneType
from typing import Any, get_args, get_origin, is_typeddict

from msgspec import UNSET, Raw, UnsetType

from node.api.annotations import (
    converted_type,
    has_fields,
    json_fields,
    split_markers,
    union_members,
    with_markers,
)
from node.api.responses.render import time_text, value_json
from node.schema.json_fields import Convert, Envelope, Rounded, Rule
from node.schema.pages import Page
from node.values.fields import BigValue, Value

Renderer = Callable[[Any], Any]


def render(value: Any, kind: Any = None) -> Any:
    """Convert a value to data for msgspec's JSON encoder. `kind` is its declared type, by default its class."""
    own_class: Any = type(value)
    return _renderer(kind or own_class)(value)


def _unchanged(value: Any) -> Any:
    return value


@cache
def _renderer(kind: Any) -> Renderer:
    if kind in (Value, BigValue):
        return lambda encoded: Raw(value_json(encoded))
    plain, markers = split_markers(kind)
    if markers:
        return _marked(with_markers(plain, markers[:-1]), markers[-1])
    if members := union_members(kind):
        return _union([each for each in members if each not in (NoneType, UnsetType)])
    if has_fields(kind):
        # The fields are resolved on first use, because a class may contain itself.
        build = _typed_dict if is_typeddict(kind) else _object
        return lambda value: build(kind)(value)
    origin, parts = get_origin(kind), get_args(kind)
    if origin in (dict, Mapping) and (entry := _renderer(parts[1])) is not _unchanged:
        return lambda entries: {key: entry(value) for key, value in entries.items()}
    if origin in (list, tuple, Sequence) and (item := _renderer(parts[0])) is not _unchanged:
        return lambda items: [item(each) for each in items]
    return _unchanged


def _marked(kind: Any, marker: Any) -> Renderer:
    inner = _renderer(converted_type(marker) if isinstance(marker, Convert) else kind)
    match marker:
        case Rule.TIMESTAMP:
            return time_text
        case Rule.NULL_IF_EMPTY:
            return lambda value: inner(value) if value else None
        case Rounded(digits):
            return lambda number: None if number is None else round(number, digits)
        case Convert(function):
            return lambda value: inner(function(value))
        case Envelope(_, key, cursor_key) if get_origin(kind) is Page:
            item = _renderer(get_args(kind)[0])
            return lambda page: {key: [item(each) for each in page.items], cursor_key: page.cursor}
        case Envelope(_, key):
            return lambda value: {key: inner(value)}
    return inner


def _union(members: list[Any]) -> Renderer:
    renderers = [_renderer(each) for each in members]
    if all(each is _unchanged for each in renderers):
        return _unchanged
    if len(members) == 1:
        return lambda value: None if value is None else renderers[0](value)
    by_class = {NoneType: _unchanged, **dict(zip(map(_runtime_class, members), renderers, strict=True))}
    return lambda value: by_class[type(value)](value)


def _runtime_class(kind: Any) -> Any:
    plain, _ = split_markers(kind)
    return dict if is_typeddict(plain) else get_origin(plain) or plain


@cache
def _object(kind: Any) -> Renderer:
    rules = (Rule.OMIT_IF_EMPTY, Rule.OMIT_IF_NONE, Rule.FLATTENED)
    fields = [
        (
            each.attribute,
            each.name,
            _renderer(each.kind),
            next((rule for rule in rules if rule in each.markers), None),
        )
        for each in json_fields(kind)
    ]

    def render_object(source: Any) -> dict[str, Any]:
        data: dict[str, Any] = {}
        for attribute, name, renderer, rule in fields:
            value = getattr(source, attribute)
            if value is UNSET:
                continue
            if rule is None:
                data[name] = value if renderer is _unchanged else renderer(value)
            elif rule is Rule.FLATTENED:
                data |= {} if value is None else renderer(value)
            elif value or (rule is Rule.OMIT_IF_NONE and value is not None):
                data[name] = renderer(value)
        return data

    return render_object


@cache
def _typed_dict(kind: Any) -> Renderer:
    renderers = {each.attribute: _renderer(each.kind) for each in json_fields(kind)}
    return lambda entries: {key: renderers.get(key, _unchanged)(value) for key, value in entries.items()}
