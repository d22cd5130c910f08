"""Writes a definition as YAML. Comments and anchors survive a merge only if the lines can be merged."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from difflib import SequenceMatcher
from typing import Any, Final

import yaml

from node.language.loading.source import SourceInvalid, read_source
from node.language.versions.difference import key_order_changes
from node.language.versions.layout import SourceNumber, as_json, parse_tree

_lines_max: Final = 20_000
"""Longer files are regenerated instead of merged, because a line diff can take quadratic time."""
_NEEDS_QUOTES: Final = re.compile(r"[-+.\d].*|true|false|null|~|<<|", re.IGNORECASE | re.DOTALL)


def as_yaml(tree: Any, model: str = "") -> str:
    """Serialize a tree as new YAML, with the indentation of `model`."""
    indent = min(map(len, re.findall(r"^ +(?=[^\s#])", model, re.MULTILINE)), default=2)
    return _emit(_events(tree), indent)


def with_language(workflow: dict[str, Any]) -> dict[str, Any]:
    """Return a workflow with its language version stated, which a YAML file requires."""
    if workflow.get("language") is not None:
        return workflow
    return {**parse_tree('{"language": 1}'), **{key: workflow[key] for key in workflow if key != "language"}}


def as_flow_yaml(value: Any) -> str:
    """Serialize a value as single-line YAML that is valid anywhere, including inside brackets."""
    begin = yaml.SequenceStartEvent(None, None, True, flow_style=True)
    return _emit([begin, *_events(value), yaml.SequenceEndEvent()], 2).rstrip()[1:-1]


def _emit(events: Iterable[yaml.Event], indent: int) -> str:
    begin = [yaml.StreamStartEvent(), yaml.DocumentStartEvent()]
    whole = [*begin, *events, yaml.DocumentEndEvent(), yaml.StreamEndEvent()]
    return str(yaml.emit(whole, indent=indent, width=1 << 30, allow_unicode=True))


def merge_yaml_text(tree: Any, base: str, ours: str, theirs: str) -> tuple[str, list[str]]:
    """Return YAML for `tree`, the merge of the three texts, and the comments and anchors that were lost."""
    text = None
    if max(side.count("\n") for side in (base, ours, theirs)) <= _lines_max:
        lines = _merge_lines(*(side.removesuffix("\n").split("\n") for side in (base, ours, theirs)))
        with suppress(SourceInvalid):
            read = parse_tree(read_source(lines, "yaml").json)
            text = lines if read == tree and not any(key_order_changes(read, tree)) else None
    text = text or as_yaml(tree, ours)
    original, one, other = map(find_comments_and_anchors, (base, ours, theirs))
    return text, sorted(((one & other) | ((one | other) - original)) - find_comments_and_anchors(text))


def find_comments_and_anchors(text: str) -> set[str]:
    found, end = set(), 0
    with suppress(yaml.YAMLError):  # JSON with tabs fails to scan, but has no comments or anchors
        for token in yaml.scan(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
            assert token.start_mark is not None
            assert token.end_mark is not None
            found.update(re.findall(r"#.*\S", text[end : token.start_mark.index]))
            end = max(end, token.end_mark.index)
            if isinstance(token, yaml.AnchorToken):
                found.add(f"&{token.value}")
    return found


def _merge_lines(base: list[str], ours: list[str], theirs: list[str]) -> str:
    """Merge by lines, more permissively than Git because the caller verifies the result.

    Changes to adjacent lines do not conflict, and ours wins if both sides changed a line.
    """
    (our_new, our_lines), (their_new, their_lines) = _edits(base, ours), _edits(base, theirs)
    lines: list[str] = []
    for at in range(len(base) + 1):
        one, other = our_new.get(at, []), their_new.get(at, [])
        lines += one if one == other else other + one
        old = base[at : at + 1]
        own = our_lines.get(at, old)
        is_untouched = [line.rstrip() for line in own] == [line.rstrip() for line in old]
        lines += their_lines.get(at, own) if is_untouched else own
    return "\n".join(lines) + "\n"


def _edits(base: list[str], side: list[str]) -> tuple[dict[int, list[str]], dict[int, list[str]]]:
    """Return the lines inserted before each line of `base`, and the lines that replace it, both by index."""
    new, replaced = {}, {}
    for kind, start, stop, begin, end in SequenceMatcher(None, base, side).get_opcodes():
        if kind == "equal":
            continue
        lines = side[begin:end]
        for offset, line in enumerate(base[start:stop]):
            if lines[offset : offset + 1] != [line]:
                replaced[start + offset] = lines[offset : offset + 1]
        new[stop] = lines[stop - start :]
    return new, replaced


def _events(value: Any) -> Iterator[yaml.Event]:
    if isinstance(value, dict):
        yield yaml.MappingStartEvent(None, None, True)
        for key, item in value.items():
            yield from _events(key)
            yield from _events(item)
        yield yaml.MappingEndEvent()
    elif isinstance(value, list):
        yield yaml.SequenceStartEvent(None, None, True)
        for item in value:
            yield from _events(item)
        yield yaml.SequenceEndEvent()
    elif value is None or isinstance(value, SourceNumber | bool):
        yield yaml.ScalarEvent(None, None, (True, True), as_json(value))
    else:
        is_quoted = _NEEDS_QUOTES.fullmatch(value) or not value.replace("\n", "").isprintable()
        style = '"' if is_quoted else "|" if "\n" in value else None
        yield yaml.ScalarEvent(None, None, (True, True), value, style=style)
