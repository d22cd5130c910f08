"""Edits YAML text to match a new tree, preserving unchanged text, including comments and anchors."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import yaml

from node.language.loading.source import SourceInvalid, read_source
from node.language.versions.difference import key_order_changes
from node.language.versions.layout import by_key, parse_tree
from node.language.versions.yaml_layout import as_flow_yaml, as_yaml

_passes_max: Final = 3
"""The limit on editing passes. Editing an anchor also changes its aliases, which the next pass expands."""


def edit_yaml_to_match(tree: Any, model: str) -> str | None:
    """Return the YAML text `model` edited to represent `tree`, or None if that is not possible."""
    text = model
    with suppress(SourceInvalid, yaml.YAMLError):
        for passes in range(_passes_max + 1):
            current = parse_tree(read_source(text, "yaml").json)
            if current == tree:
                return None if any(key_order_changes(current, tree)) else text
            if passes == _passes_max:
                break
            events = (
                each for each in yaml.parse(text, yaml.SafeLoader) if not isinstance(each, _START_EVENTS)
            )
            root = _parse_node(text, next(events), events)
            edited = _edit_node(text, root, current, tree)
            if edited is None:
                break
            text = text[: root.start] + edited + text[root.end :]
    return None


_START_EVENTS: Final = (yaml.StreamStartEvent, yaml.DocumentStartEvent)


@dataclass(slots=True)
class _Node:
    """The source span of a value. `kind` is None for a scalar or alias. A block includes its whole last line."""

    start: int
    end: int
    kind: type | None = None
    is_block: bool = False
    anchor: str = ""
    scalar: str = ""
    children: list[_Node] = field(default_factory=list)


class _Entry(NamedTuple):
    """The span of an entry, starting at its key or dash. `lead` is the text since the previous entry."""

    start: int
    end: int
    lead: str
    value: _Node


def _parse_node(text: str, event: Any, events: Iterator[Any]) -> _Node:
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
        node.children.append(_parse_node(text, inner, events))
    node.end = _line_end(text, node.children[-1].end) if node.is_block else node.end
    return node


def _line_end(text: str, at: int) -> int:
    end = text.find("\n", at)
    return len(text) if end < 0 else end


def _entries(text: str, node: _Node, current: Any) -> dict[Any, _Entry]:
    if node.kind is dict:
        heads, values = node.children[::2], node.children[1::2]
        keys, starts = [head.scalar for head in heads], [head.start for head in heads]
    else:
        keys, values = list(by_key(current)), node.children
        starts = [text.rfind("-", 0, each.start) if node.is_block else each.start for each in values]
    found, end = {}, starts[0]
    for key, start, value in zip(keys, starts, values, strict=True):
        lead, end = text[end:start], _line_end(text, value.end) if node.is_block else value.end
        found[key] = _Entry(start, end, lead, value)
    return found


def _edit_node(text: str, node: _Node, current: Any, target: Any) -> str | None:
    """Return the replacement text for the node, or None if its whole entry must be rewritten."""
    if current == target:
        return text[node.start : node.end]
    if node.children and target and {type(target), type(current)} == {node.kind}:
        entries = _entries(text, node, current)
        # otherwise a removed key comes from `<<`
        if by_key(current).keys() - by_key(target).keys() <= entries.keys():
            return _edit_collection(text, node, entries, by_key(current), by_key(target))
    if node.is_block or node.start == node.end:
        return None
    return (node.anchor and f"&{node.anchor} ") + as_flow_yaml(target)


def _edit_collection(text: str, node: _Node, entries: dict[Any, _Entry], current: Any, target: Any) -> str:
    first, last = next(iter(entries.values())), next(reversed(entries.values()))
    margin = "\n" + " " * (first.start - text.rfind("\n", 0, first.start) - 1)
    default_lead = margin if node.is_block else ", "
    keys = list(target)
    if node.kind is dict:  # `<<` is not in the tree, and the keys that it merges have no entry
        keys = [key for key in entries if key in target or key not in current]
        keys += [
            key
            for key in target
            if key not in entries and (key not in current or current[key] != target[key])
        ]
    parts: list[str] = []
    for key in keys:
        entry = entries.get(key)
        own = entry and _edit_node(text, entry.value, current.get(key), target.get(key))
        if entry is not None and own is not None:
            part = text[entry.start : entry.value.start] + own + text[entry.value.end : entry.end]
        else:
            part = _render_entry(node, key, target[key]).replace("\n", margin)
        lead = default_lead if entry is None or entry is first else entry.lead
        parts.append((lead if parts else lead.lstrip(", \n")) + part)
    return text[node.start : first.start] + "".join(parts) + text[last.end : node.end]


def _render_entry(node: _Node, key: Any, value: Any) -> str:
    """Render a new entry in the style of its siblings."""
    if not node.is_block:
        return as_flow_yaml({key: value})[1:-1] if node.kind is dict else as_flow_yaml(value)
    if node.kind is list and not node.children[-1].is_block:
        return f"- {as_flow_yaml(value)}"
    return as_yaml({key: value} if node.kind is dict else [value]).rstrip("\n")
