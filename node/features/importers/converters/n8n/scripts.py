"""Determines which n8n features a piece of JavaScript uses, without running it."""

from __future__ import annotations

import re
from typing import Final

from node.features.importers.converters.n8n.dates import date_members
from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError
from node.features.importers.converters.n8n.extensions import EXTENSIONS, reads_a_node
from node.features.importers.converters.n8n.tokens import DOTS, JavaScriptTokens

_SUPPORTED_VARIABLES: Final = frozenset(
    {"$json", "$input", "$itemIndex", "$", "$node", "$items", "$now", "$today"}
)
_LIBRARIES: Final = frozenset(
    "Duration Interval require Buffer fetch URL URLSearchParams TextEncoder TextDecoder FormData Intl "  # noqa: SIM905
    "atob btoa process getWorkflowStaticData getNodeParameter getBinaryData setBinaryData evaluateExpression".split()
)
_UNSUPPORTED_MEMBERS: Final = frozenset(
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


def script_dependencies(code: str, *, is_expression: bool) -> tuple[set[tuple[str, bool]], bool]:
    """Return the nodes that the code reads, and whether it uses dates.

    Each node comes with whether its paired item is needed. Raises `UnsupportedN8nNodeError` if the code needs anything
    else from n8n. In an expression, n8n adds its own methods to all values, so only known methods are accepted there.
    """
    tokens = JavaScriptTokens(code)
    words, of_dates = tokens.words, date_members(tokens)
    read: set[tuple[str, bool]] = set()
    for at in tokens.names():
        word = words[at]
        is_given = word in _SUPPORTED_VARIABLES or (is_expression and word == "$ifEmpty")
        if word in _LIBRARIES or (word[:1] == "$" and not is_given):
            raise UnsupportedN8nNodeError(f"It uses {word[:40]}, which only n8n has.")
        if word == "$input":
            _check_member(word, words[at + 1 : at + 5])
        elif word in ("$", "$node", "$items"):
            read |= _node_read(word, words[at + 1 : at + 8])
    for at in tokens.members():
        word = words[at]
        is_call = words[at + 1] == "(" or words[at + 1 : at + 3] == ["?.", "("]
        is_known = (
            word in _METHODS
            or (word in EXTENSIONS and words[at + 1] == "(")
            or (word == "all" and reads_a_node(words, at))
            or words[at - 2] in _STATIC
            or at in (of_dates or ())
        )
        if word in _UNSUPPORTED_MEMBERS or (is_expression and is_call and not is_known):
            raise UnsupportedN8nNodeError(f"It uses .{word[:40]}, which only n8n has.")
    return read, of_dates is not None


def has_multiline_literal(expression: str) -> bool:
    """Return whether a template literal has several lines, which n8n indents.

    Raises `UnsupportedN8nNodeError` for `?.` in a template literal, because n8n then gives the whole expression no
    value.
    """
    tokens = JavaScriptTokens(expression)
    literals = tokens.template_literals(expression)
    if any(tokens.words[at] == "?." for each in literals for at in each):
        raise UnsupportedN8nNodeError("It uses ?. in a template literal, which has no value in n8n.")
    return any(
        "\n" in expression[tokens.starts[each.start] : tokens.starts[each.stop]].rpartition("`")[0]
        for each in literals
    )


def _node_read(word: str, rest: list[str]) -> set[tuple[str, bool]]:
    if word == "$items" and rest[:2] == ["(", ")"]:
        return set()
    if word == "$node" and rest[0] == ".":
        rest = ["[", f'"{rest[1]}"', "]", *rest[2:]]
    opens, name, closes, *member = rest
    if opens + closes not in ("()", "[]") or name[:1] not in ("'", '"') or re.search(r"\\[^'\"]", name):
        raise UnsupportedN8nNodeError(f"It uses {word} with something other than a literal node name.")
    if word == "$":
        _check_member("$(…)", member)
    elif word == "$node" and member[1].strip("'\"") != "json":
        raise UnsupportedN8nNodeError("It reads something other than json from $node.")
    return {(name[1:-1].replace("\\", ""), word == "$" and member[1] == "item")}


def _check_member(of: str, rest: list[str]) -> None:
    is_list = rest[1] in ("all", "first", "last") and rest[2:4] == ["(", ")"]
    if rest[0] not in DOTS or not (is_list or rest[1] == "item"):
        raise UnsupportedN8nNodeError(
            f"It reads something other than item, first(), last() and all() from {of}."
        )
