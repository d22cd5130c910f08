"""Reads JavaScript far enough to tell what it needs of n8n. Nothing is run."""

from __future__ import annotations

import re
from typing import Final

from workflow.importing.javascript import tokens_of
from workflow.importing.n8n.exports import NotCarried

CHARS_MAX: Final = 200_000

_POINTS: Final = (".", "?.")

_GIVEN: Final = frozenset({"$json", "$input", "$itemIndex", "$", "$node", "$items"})
_LIBRARIES: Final = frozenset(
    "DateTime Duration Interval require Buffer fetch URL URLSearchParams TextEncoder TextDecoder FormData Intl "  # noqa: SIM905
    "atob btoa process getWorkflowStaticData getNodeParameter getBinaryData setBinaryData evaluateExpression".split()
)
_OF_N8N: Final = frozenset(
    "binary helpers getWorkflowStaticData getNodeParameter itemMatching "  # noqa: SIM905
    "toLocaleString toLocaleDateString toLocaleTimeString".split()
)
_METHODS: Final = frozenset(
    "at charAt charCodeAt codePointAt concat endsWith every exec fill filter find findIndex findLast "  # noqa: SIM905
    "findLastIndex flat flatMap forEach getDate getDay getFullYear getHours getMinutes getMonth getSeconds getTime "
    "getUTCDate getUTCDay getUTCFullYear getUTCHours getUTCMonth hasOwnProperty includes indexOf join lastIndexOf "
    "localeCompare map match matchAll normalize padEnd padStart reduce reduceRight repeat replace replaceAll search "
    "slice some split startsWith substr substring test toFixed toISOString toLowerCase toPrecision toReversed "
    "toSorted toString toUpperCase toUTCString trim trimEnd trimStart sort reverse".split()
)
_STATIC: Final = frozenset({"Math", "JSON", "Object", "Array", "Number", "String", "Date"})


def nodes_read(code: str, *, is_expression: bool) -> set[tuple[str, bool]]:
    """The names of the nodes that it reads, each with whether it asks for the paired item.

    Raises NotCarried where it needs more than the items. In an expression n8n adds methods of its own to texts,
    numbers, arrays and objects, so only those of JavaScript pass there.
    """
    if len(code) > CHARS_MAX:
        raise NotCarried(f"Its JavaScript has more than {CHARS_MAX:,} characters.")
    tokens = ["", "", *(token for _, token in tokens_of(code)), *[""] * 8]
    declared = {
        tokens[at + 1] for at, word in enumerate(tokens) if word in ("const", "let", "var", "function")
    }
    read: set[tuple[str, bool]] = set()
    of_nodes: set[int] = set()
    for at, word in enumerate(tokens[:-8]):
        if tokens[at - 1] in _POINTS:
            is_call = tokens[at + 1] == "(" and at not in of_nodes and tokens[at - 2] not in _STATIC
            if word in _OF_N8N or (is_expression and is_call and word not in _METHODS):
                raise NotCarried(f"It uses .{word[:40]}, which only n8n has.")
        elif word in declared or (tokens[at + 1] == ":" and tokens[at - 1] in ("{", ",")):
            continue
        elif word in _LIBRARIES or (word[:1] == "$" and word not in _GIVEN):
            raise NotCarried(f"It uses {word[:40]}, which only n8n has.")
        elif word == "$input":
            of_nodes.add(at + 2)
            _check_member(word, tokens[at + 1 : at + 5])
        elif word in ("$", "$node", "$items"):
            of_nodes.add(at + 5)
            read |= _node_read(word, tokens[at + 1 : at + 8])
    return read


def _node_read(word: str, rest: list[str]) -> set[tuple[str, bool]]:
    if word == "$items" and rest[:2] == ["(", ")"]:
        return set()
    if word == "$node" and rest[0] == ".":
        rest = ["[", f'"{rest[1]}"', "]", *rest[2:]]
    opens, name, closes, *member = rest
    if opens + closes not in ("()", "[]") or name[:1] not in ("'", '"') or re.search(r"\\[^'\"]", name):
        raise NotCarried(f"It uses {word} with more than the name of a node, written out.")
    if word == "$":
        _check_member("$(…)", member)
    elif word == "$node" and member[1].strip("'\"") != "json":
        raise NotCarried("It reads more of $node than json.")
    return {(name[1:-1].replace("\\", ""), word == "$" and member[1] == "item")}


def _check_member(of: str, rest: list[str]) -> None:
    is_list = rest[1] in ("all", "first", "last") and rest[2:4] == ["(", ")"]
    if rest[0] not in _POINTS or not (is_list or rest[1] == "item"):
        raise NotCarried(f"It reads more of {of} than item, first(), last() and all().")
