"""Descriptions of the version 2 expression functions, for editor completion."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.language.v2.expressions.functions import FUNCTIONS


class FunctionDoc(NamedTuple):
    """The documentation of a function. In `arguments`, `?` follows an optional one and `…` means more."""

    name: str
    arguments: str
    gives: str


_NAMES_BY_ARGUMENTS: Final[Mapping[str, str]] = {
    "text": "upper lower trim toUpperCase toLowerCase parseJson fromBase64 decodeUrl",
    "text, separator": "split",
    "array, separator?": "join",
    "text, old, new": "replace",
    "text, part": "startsWith endsWith",
    "whole, part": "contains includes indexOf",
    "text, from, to?": "substring",
    "text, times": "repeat",
    "text, width, filler?": "padStart padEnd",
    "number": "abs floor ceil sqrt",
    "number, digits?": "round",
    "base, exponent": "pow",
    "values, …": "min max sum avg",
    "array, x => value": "map",
    "array, x => condition": "filter find any all",
    "array, (result, x) => value, start": "reduce",
    "array, x => key?, order?": "sort",
    "array, x => key?": "unique",
    "array, x => key": "groupBy keyBy",
    "array": "reverse first last fromEntries",
    "array, levels?": "flatten",
    "array, from, to?": "slice",
    "array, size": "chunk",
    "from, to?, step?": "range",
    "array, …": "zip",
    "value": "length size number type isNull toJson base64 sha256 encodeUrl",
    "object": "keys values entries",
    "object, …": "merge",
    "object, keys": "pick omit",
    "object, key": "has",
    "value, path, default?": "get",
    "value, encoding?": "text string",
    "value, …": "coalesce",
    "value, otherwise": "default",
    "text, encoding?, type?, name?": "bytes",
    "value, zone?": "parseDate",
    "date, pattern?, zone?": "formatDate",
    "date": "toEpoch toEpochMillis",
    "seconds": "fromEpoch",
    "milliseconds": "fromEpochMillis",
    "date, amount, unit?, zone?": "dateAdd",
    "a, b, unit?, zone?": "dateDiff",
    "date, unit, zone?": "startOf",
    "date, zone?": "year month day hour minute second weekday",
}
_ARGUMENTS: Final = {name: taken for taken, names in _NAMES_BY_ARGUMENTS.items() for name in names.split()}
_DESCRIPTION_OVERRIDES: Final = {
    "contains": "whether a text, an array or an object has it: `part in whole`",
    "substring": "part of a text, up to and without `to`",
    "repeat": "a text so many times",
    "pow": "the same as `base ** exponent`",
    "slice": "elements up to and without `to`; negative places count from the end",
    "chunk": "arrays of so many elements",
    "range": "numbers up to and without `to`; with one argument from 0 up to that",
}
"""Descriptions that improve on those in `FUNCTIONS` by using the argument names."""


def describe_functions() -> list[FunctionDoc]:
    """Return the documentation of all functions, grouped by category."""
    return [
        *(
            FunctionDoc(name, _ARGUMENTS[name], _DESCRIPTION_OVERRIDES.get(name, row.description))
            for name, row in FUNCTIONS.items()
        ),
        FunctionDoc("now", "", "this moment, a date"),
        FunctionDoc("link", "name, to?", "address by which others answer this approval or send this signal"),
    ]
