"""Recognizes fields that only quote the workflow, such as a condition's text or the step ID in an error. Pure.

A change in such a field is not a change in behaviour. The fields are recognized by the shape of their object, because
results can be nested in other values. A step that computes something from one shows its own difference.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from node.language.values import Value

_OF_REMINDER: Final = frozenset({"kind", "count", "title", "step", "until"})
_RESULTS: Final = (
    ("condition", "value condition_met path true_path false_path"),
    ("condition", "filtered input_count output_count skipped_count error_count is_array"),
    ("condition", "found"),
    ("condition", "found index"),
    ("condition", "found not_found input_count"),
    ("condition", "passed failed passed_count failed_count input_count"),
    ("condition", "final_value iterations"),
    ("case case_index", "value matched output_path"),
    ("duration", "value delayed"),
    ("until", "value delayed"),
    ("timeout_duration", "value timed_out"),
    ("timeout_duration", "value timed_out timeout_exceeded"),
    ("timeout_duration", "value timed_out execution_time"),
    ("timeout_duration", "value timed_out execution_time timeout_exceeded partial_result"),
    ("ttl", "operation key value"),
    ("max_requests window", "value rate_limited"),
    ("max_requests window", "value rate_limited requests_count"),
    ("requests_per_second", "value throttled"),
    ("requests_per_second", "value throttled delay_ms"),
)
"""The result shapes of built-in steps: the fields that repeat the step's settings, and all other fields."""
_SETTINGS: Final = {frozenset(f"{said} {others}".split()): said.split() for said, others in _RESULTS}
_WITH_IDS: Final = {
    "failed_step": ({"error"},),
    "step": ({"code"}, _OF_REMINDER),
    "title": (_OF_REMINDER,),
    "place": ({"code", "step"},),
    "message": ({"code"},),
    "error_message": ({"error_caught"},),
    "last_error": ({"results", "failed"},),
}
QUOTING: Final = frozenset(_WITH_IDS).union(*_SETTINGS.values())
_EXPRESSION: Final = re.compile(r" \(at character \d+ of: .{0,120}\)", re.DOTALL)


def only_quotes(
    name: str, old: Mapping[str, Value], new: Mapping[str, Value], renamed: Mapping[str, str]
) -> bool:
    """Return whether this field of both objects can be ignored. `renamed` maps old step IDs to new ones."""
    if name not in _WITH_IDS:
        return old.keys() == new.keys() and name in _SETTINGS.get(frozenset(new), ())
    if not any(old.keys() >= shape and new.keys() >= shape for shape in _WITH_IDS[name]):
        return False
    was, would_be = old[name], new[name]
    return type(was) is str and type(would_be) is str and is_same_error(was, would_be, renamed)


def is_same_error(was: str, would_be: str, renamed: Mapping[str, str]) -> bool:
    """Return whether two messages are equal, apart from the quoted expression and renamed step IDs."""
    if was == would_be:
        return True
    was, would_be = _EXPRESSION.sub("", was), _EXPRESSION.sub("", would_be)
    ids = sorted([id for id in renamed if id in was], key=len, reverse=True)
    if not ids:
        return was == would_be
    first, *pieces = re.split(rf"(?<![\w-])({'|'.join(map(re.escape, ids))})(?![\w-])", was)
    if not would_be.startswith(first):
        return False
    ends = {len(first)}
    for id, following in zip(pieces[::2], pieces[1::2], strict=True):
        forms = (id + following, renamed[id] + following)  # a word may only look like an id
        ends = {end + len(form) for end in ends for form in forms if would_be.startswith(form, end)}
    return len(would_be) in ends
