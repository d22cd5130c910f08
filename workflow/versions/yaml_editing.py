"""A YAML text made to mean another tree: what has not changed keeps its characters, comments and anchors included."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import yaml

from workflow.source import SourceInvalid, read_source
from workflow.versions.difference import reordered
from workflow.versions.layout import by_key, tree_of
from workflow.versions.yaml_layout import as_yaml, in_one_line

_passes_max: Final = 3
"""What is changed at an anchor changes its aliases too; the next pass writes those out."""


def yaml_like(tree: Any, model: str) -> str | None:
    """None: `model` cannot be edited to say that."""
    text = model
    with suppress(SourceInvalid, yaml.YAMLError):
        for passes in range(_passes_max + 1):
            has = tree_of(read_source(text, "yaml").json)
            if has == tree:
                return None if any(reordered(has, tree)) else text
            if passes == _passes_max:
                break
            events = (each for each in yaml.parse(text, yaml.SafeLoader) if not isinstance(each, _FRAME))
            root = _node(text, next(events), events)
            edited = _edited(text, root, has, tree)
            if edited is None:
                break
            text = text[: root.start] + edited + text[root.end :]
    return None


_FRAME: Final = (yaml.StreamStartEvent, yaml.DocumentStartEvent)


@dataclass(slots=True)
class _Node:
    """Where a value stands. `kind` None: a scalar or an alias. A block ends with its last line."""

    start: int
    end: int
    kind: type | None = None
    is_block: bool = False
    anchor: str = ""
    scalar: str = ""
    inside: list[_Node] = field(default_factory=list)


class _Entry(NamedTuple):
    """Of a mapping, from its key on; of a sequence, from its dash on. `lead`: what is between it and the one before."""

    start: int
    end: int
    lead: str
    value: _Node


def _node(text: str, event: Any, events: Iterator[Any]) -> _Node:
    node = _Node(event.start_mark.index, event.end_mark.index)
    if isinstance(event, yaml.AliasEvent):
        return node
    node.anchor = event.anchor or ""
    if isinstance(event, yaml.ScalarEvent):
        node.scalar, node.end = event.value, node.start + len(text[node.start : node.end].rstrip())
        return node
    node.kind = dict if isinstance(event, yaml.MappingStartEvent) else list
    node.is_block = not event.flow_style
    for inner in events:
        node.end = inner.end_mark.index
        if isinstance(inner, yaml.CollectionEndEvent):
            break
        node.inside.append(_node(text, inner, events))
    node.end = _line_end(text, node.inside[-1].end) if node.is_block else node.end
    return node


def _line_end(text: str, at: int) -> int:
    end = text.find("\n", at)
    return len(text) if end < 0 else end


def _entries(text: str, node: _Node, has: Any) -> dict[Any, _Entry]:
    if node.kind is dict:
        heads, values = node.inside[::2], node.inside[1::2]
        keys, starts = [head.scalar for head in heads], [head.start for head in heads]
    else:
        keys, values = list(by_key(has)), node.inside
        starts = [text.rfind("-", 0, each.start) if node.is_block else each.start for each in values]
    found, end = {}, starts[0]
    for key, start, value in zip(keys, starts, values, strict=True):
        lead, end = text[end:start], _line_end(text, value.end) if node.is_block else value.end
        found[key] = _Entry(start, end, lead, value)
    return found


def _edited(text: str, node: _Node, has: Any, wanted: Any) -> str | None:
    """What stands in the place of the node. None: its entry has to be written anew."""
    if has == wanted:
        return text[node.start : node.end]
    if node.inside and wanted and {type(wanted), type(has)} == {node.kind}:
        entries = _entries(text, node, has)
        if by_key(has).keys() - by_key(wanted).keys() <= entries.keys():  # else `<<` has brought it
            return _joined(text, node, entries, by_key(has), by_key(wanted))
    if node.is_block or node.start == node.end:
        return None
    return (node.anchor and f"&{node.anchor} ") + in_one_line(wanted)


def _joined(text: str, node: _Node, entries: dict[Any, _Entry], has: Any, wanted: Any) -> str:
    first, last = next(iter(entries.values())), next(reversed(entries.values()))
    margin = "\n" + " " * (first.start - text.rfind("\n", 0, first.start) - 1)
    usual = margin if node.is_block else ", "
    keys = list(wanted)
    if node.kind is dict:  # `<<` is in no tree, and what it brings is in no entry
        keys = [key for key in entries if key in wanted or key not in has]
        keys += [key for key in wanted if key not in entries and (key not in has or has[key] != wanted[key])]
    parts: list[str] = []
    for key in keys:
        entry = entries.get(key)
        own = entry and _edited(text, entry.value, has.get(key), wanted.get(key))
        if entry is not None and own is not None:
            part = text[entry.start : entry.value.start] + own + text[entry.value.end : entry.end]
        else:
            part = _anew(node, key, wanted[key]).replace("\n", margin)
        lead = usual if entry is None or entry is first else entry.lead
        parts.append((lead if parts else lead.lstrip(", \n")) + part)
    return text[node.start : first.start] + "".join(parts) + text[last.end : node.end]


def _anew(node: _Node, key: Any, value: Any) -> str:
    """An entry, written as its neighbours are."""
    if not node.is_block:
        return in_one_line({key: value})[1:-1] if node.kind is dict else in_one_line(value)
    if node.kind is list and not node.inside[-1].is_block:
        return f"- {in_one_line(value)}"
    return as_yaml({key: value} if node.kind is dict else [value]).rstrip("\n")
