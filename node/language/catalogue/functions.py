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
    "value": "length size number type isNull toJson base64 sha256 encodeUrl raw",
    "value, syntax?": "escape",
    "object": "keys values entries",
    "object, …": "merge",
    "object, keys": "pick omit",
    "object, key": "has",
    "value, path, default?": "get",
    "value, encoding?": "text string",
    "value, …": "coalesce",
    "value, otherwise": "default",
    "text, encoding?, type?, name?": "bytes",
    "key, message, algorithm?, encoding?": "hmac",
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
    "contains": "whether a string, an array or an object contains `part`; the same as `part in whole`",
    "substring": "the part of a string from `from` up to, but not including, `to`",
    "repeat": "a string repeated `times` times",
    "pow": "the same as `base ** exponent`",
    "slice": "the elements from `from` up to, but not including, `to`; negative indexes count from the end",
    "chunk": "an array split into arrays of `size` elements",
    "range": "the numbers from `from` up to, but not including, `to`; with one argument, from 0 up to that number",
}
"""Descriptions that improve on those in `FUNCTIONS` by using the argument names."""


def describe_functions() -> list[FunctionDoc]:
    """Return the documentation of all functions, grouped by category."""
    return [
        *(
            FunctionDoc(name, _ARGUMENTS[name], _DESCRIPTION_OVERRIDES.get(name, row.description))
            for name, row in FUNCTIONS.items()
        ),
        FunctionDoc("now", "", "the current date and time"),
        FunctionDoc(
            "link",
            "name, to?",
            "a signed link with which others can decide this approval or send this signal",
        ),
    ]
