"""Parses and validates samples: inputs, mock results for steps with effects, and the expected outcome.

See docs/guides/unit-testing.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from difflib import get_close_matches
from itertools import islice
from typing import Any, Final

from node.language.definition import LoadError, ValidationIssue
from node.language.mocks.provided_results import PREFIX
from node.language.mocks.sample_steps import (
    ATTEMPTS,
    DELAY_TYPES,
    EACH,
    ERROR,
    REMINDERS,
    TIMEOUT,
    VALUE,
    has_key,
    without_reminders,
)
from node.language.v2.expressions import dates
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.steps.approval_decisions import CLAIMED_BY, DECISIONS, decision_problem
from node.language.v2.steps.approval_forms import CHOICE, REMIND, approval_spec_of, validate_response
from node.language.v2.steps.control import caught_error, response_of
from node.language.values import Bytes, Value, from_json

depth_max: Final = 100
reminders_max: Final = 100
"""The most reminders that a real approval sends."""
problems_max: Final = 20

_KEYS: Final = ("inputs", "results", "expect", "expect_error", "now", "title", "description")
_DIRECTIVES: Final = (EACH, ATTEMPTS, ERROR, TIMEOUT, VALUE, REMINDERS)
_ERROR_KEYS: Final = ("code", "message", "type")
_EXPECTED_ERROR_KEYS: Final = ("code", "message", "node", "place")


@dataclass(frozen=True, slots=True)
class Sample:
    """A parsed sample. `expect` holds the expected output, which may be null, or is empty if there is none."""

    inputs: dict[str, Value]
    results: dict[str, Value]
    expect: tuple[Value, ...] = ()
    expect_error: dict[str, Value] | None = None
    now: datetime | None = None


@dataclass(frozen=True, slots=True)
class MockedStep:
    """The properties of a step that its sample entry is validated against.

    `type` is empty unless the step is built in. `loops` lists the enclosing loops, outermost first. `ports` holds the
    ports that have edges.
    """

    id: str
    type: str
    data: Mapping[str, Any]
    loops: tuple[str, ...]
    ports: frozenset[str | None]


def read_sample(tree: Any) -> Sample:
    """Build a sample from parsed JSON, without checking it against a workflow.

    Raises `LoadError` with the code `sample_invalid`.
    """
    if not isinstance(tree, Mapping):
        raise sample_error(
            [ValidationIssue("sample", 'must be an object, such as {"inputs": …, "results": …, "expect": …}')]
        )
    raise_sample_problems(_sample_problems(tree))
    inputs, results, error = (
        {name: _value(each, f"{key}.{name}") for name, each in (tree.get(key) or {}).items()}
        for key in ("inputs", "results", "expect_error")
    )
    return Sample(
        inputs,
        results,
        (_value(tree["expect"], "expect"),) if "expect" in tree else (),
        None if tree.get("expect_error") is None else error,
        None if tree.get("now") is None else _date(tree["now"], "now"),
    )


def _sample_problems(tree: Mapping[str, Any]) -> Iterator[ValidationIssue]:
    for key in tree:
        if key not in _KEYS and not key.startswith("_"):
            hint = suggestion_suffix(key, _KEYS) or f"; the valid keys are {', '.join(_KEYS)}"
            yield ValidationIssue(key[:200], f"is not a valid key in a sample{hint}")
    for key in ("inputs", "results", "expect_error"):
        if not isinstance(tree.get(key), dict | None):
            yield ValidationIssue(key, "must be an object")
            return
    if any(name.startswith(PREFIX) for name in tree.get("inputs") or ()):
        yield ValidationIssue("inputs", f"names that start with {PREFIX} are reserved for the test run")
    for key in sorted((tree.get("expect_error") or {}).keys() - _EXPECTED_ERROR_KEYS):
        yield ValidationIssue(
            f"expect_error.{key[:200]}", f"the valid keys of an error are {', '.join(_EXPECTED_ERROR_KEYS)}"
        )
    if "expect" in tree and tree.get("expect_error") is not None:
        yield ValidationIssue(
            "expect_error", "cannot be combined with `expect`: a workflow that fails has no final output"
        )


def _value(data: Any, place: str, depth: int = 0) -> Value:
    if depth > depth_max:
        raise sample_error([ValidationIssue(place[:200], f"is nested more than {depth_max} levels deep")])
    if isinstance(data, list):
        return [_value(each, f"{place}[{at}]", depth + 1) for at, each in enumerate(data)]
    if isinstance(data, dict) and data.keys() == {"$date"}:
        return _date(data["$date"], place)
    if isinstance(data, dict) and data.keys() & {"$text", "$bytes"}:
        return _file(data, place)
    if isinstance(data, dict) and "$float" not in data:
        return {name: _value(each, f"{place}.{name}", depth + 1) for name, each in data.items()}
    try:
        return from_json(dict(data) if isinstance(data, dict) else data)
    except (TypeError, OverflowError) as error:
        raise sample_error([ValidationIssue(place, f"is not a valid value: {error}")]) from None


def _file(data: dict[str, Any], place: str) -> Bytes:
    if all(type(each) is str for each in data.values()):
        if data.keys() <= {"$text", "type", "name"}:
            return Bytes(data["$text"].encode("utf-8", "replace"), data.get("type"), data.get("name"))
        if type(found := from_json(dict(data))) is Bytes:
            return found
    text = (
        "a file must have its content in `$text`, or as base64 in `$bytes`, and may have a `type` and a "
        "`name`"
    )
    raise sample_error([ValidationIssue(place, text)])


def _date(text: Any, place: str) -> datetime:
    try:
        if type(text) is str:
            return dates.to_date(text)
    except ExpressionError:
        pass
    raise sample_error([ValidationIssue(place, "must be a time such as 2026-01-31T12:00:00Z")])


# --- entries


def entry_problems(step: MockedStep, entry: Value) -> Iterator[ValidationIssue]:
    """Yield the problems that prevent the entry from mocking the step."""
    return _loop_entry_problems(step, entry, f"results.{step.id}", 0)


def _loop_entry_problems(step: MockedStep, entry: Value, place: str, depth: int) -> Iterator[ValidationIssue]:
    if depth == len(step.loops):
        if depth and entry is None and step.type == "approval":
            return  # this item does not reach the step
        yield from _attempts_problems(step, entry, place)
    elif has_key(entry, EACH) and len(entry) == 1:
        yield from _loop_entry_problems(step, entry[EACH], f"{place}.{EACH}", depth + 1)
    elif type(entry) is list:
        for at, each in enumerate(entry):
            if each is not None:
                yield from _loop_entry_problems(step, each, f"{place}[{at}]", depth + 1)
    else:
        text = f"the step is inside the loop {step.loops[depth]!r}: provide a list with one result per item"
        yield ValidationIssue(place, f'{text}, or {{"{EACH}": …}} with one result for all items')


def _attempts_problems(step: MockedStep, entry: Value, place: str) -> Iterator[ValidationIssue]:
    if not has_key(entry, ATTEMPTS):
        yield from _result_problems(step, entry, place)
    elif step.type == "approval":
        yield ValidationIssue(place, f"an approval is decided only once and cannot have {ATTEMPTS}")
    elif len(entry) > 1 or type(entry[ATTEMPTS]) is not list or not entry[ATTEMPTS]:
        yield ValidationIssue(
            place, f"{ATTEMPTS} must be the only key, and must be a list with one entry per attempt"
        )
    else:
        for at, each in enumerate(entry[ATTEMPTS]):
            yield from _result_problems(step, each, f"{place}.{ATTEMPTS}[{at}]")


def _result_problems(step: MockedStep, entry: Value, place: str) -> Iterator[ValidationIssue]:
    if has_key(entry, REMINDERS):
        count, entry = entry[REMINDERS], without_reminders(entry)
        if step.type != "approval" or REMIND not in step.ports:
            yield ValidationIssue(
                place, f"{REMINDERS} applies only to an approval with steps connected to its `remind` port"
            )
        elif type(count) is not float or count not in range(reminders_max + 1):
            yield ValidationIssue(f"{place}.{REMINDERS}", f"must be a whole number from 0 to {reminders_max}")
    word = next((key for key in entry if key[:1] == "$"), "") if type(entry) is dict else ""
    escape_hint = f'write an object that really has such a key as {{"{VALUE}": …}}'
    if word in (EACH, ATTEMPTS):
        yield ValidationIssue(
            place, f"{word} is not allowed here, where a single result is expected; {escape_hint}"
        )
    elif word in _DIRECTIVES and len(entry) > 1:
        yield ValidationIssue(place, f"{word} must be the only key; {escape_hint}")
    elif word == ERROR:
        error = entry[ERROR]
        if type(error) is not dict or any(
            k not in _ERROR_KEYS or type(error[k]) is not str for k in error.keys() - response_of(error)
        ):
            yield ValidationIssue(
                f"{place}.{ERROR}", "must be an object with the strings `code` and `message`"
            )
    elif word == TIMEOUT:
        if entry[TIMEOUT] is not True:
            yield ValidationIssue(f"{place}.{TIMEOUT}", "must be true")
        elif step.type in ("wait_signal", "approval") and step.data.get("timeout") is None:
            yield ValidationIssue(place, "the step has no `timeout`, so it waits forever")
    elif word not in _DIRECTIVES and (hint := suggestion_suffix(word, _DIRECTIVES, cutoff=0.8)):
        yield ValidationIssue(place, f"{word} is not a known directive{hint} Otherwise, {escape_hint}")
    elif step.type == "approval":
        yield from _approval_problems(step, entry[VALUE] if word == VALUE else entry, place)


def _approval_problems(step: MockedStep, answer: Value, place: str) -> Iterator[ValidationIssue]:
    form = approval_spec_of(step.data)
    if form is None and (why := decision_problem(answer, is_checked=True)):
        yield ValidationIssue(place, f'is not a valid decision, such as {{"approved": true}}: {why}')
    elif form is not None:
        for each in validate_response(form, answer, beside=("by", CLAIMED_BY, DECISIONS)):
            yield ValidationIssue(place if each.path == "payload" else f"{place}.{each.path}", each.message)
    if has_key(answer, DECISIONS):
        several = answer[DECISIONS]
        if type(several) is not list or any(type(each) is not dict for each in several):
            yield ValidationIssue(f"{place}.{DECISIONS}", "must be a list of decisions")


def entry_from_result(step_type: str, result: Value) -> Value:
    """Return the sample entry that reproduces the result of a language version 2 step.

    The result may be a caught failure. Files and dates are not converted to JSON.
    """
    if (error := caught_error(result)) is not None:
        return {ERROR: {name: error[name] for name in _ERROR_KEYS if error.get(name)} | response_of(error)}
    if step_type in ("wait_signal", "approval") and result["timed_out"]:
        return {TIMEOUT: True}
    if step_type == "approval":
        made = {"value", "timed_out", "path", *(["approved"] if CHOICE in result else [])}
        return {name: each for name, each in result.items() if name not in made and each is not None}
    if step_type == "wait_signal":
        result = result["payload"]
    elif step_type == "sub_workflow":
        result = result["value"]
    elif step_type == "cache":
        result = {"get": result.get("value"), "delete": result.get("deleted")}.get(result["operation"])
    elif step_type in DELAY_TYPES:
        result = None
    return {VALUE: result} if type(result) is dict and any(key[:1] == "$" for key in result) else result


# --- errors


def suggestion_suffix(wrong: str, known: Iterable[str], cutoff: float = 0.6) -> str:
    """Return "; did you mean …?" with the closest name, or "" if no name is close."""
    matches = get_close_matches(wrong[:200], list(known), n=1, cutoff=cutoff)
    return f"; did you mean {matches[0]!r}?" if matches else ""


def raise_sample_problems(problems: Iterable[ValidationIssue]) -> None:
    """Raise `LoadError` if there are problems. At most `problems_max` are read from the iterable."""
    if found := list(islice(problems, problems_max)):
        raise sample_error(found)


def sample_error(problems: list[ValidationIssue]) -> LoadError:
    """Return a `sample_invalid` error for problems whose paths are relative to the sample."""
    return LoadError(f"{problems[0].path}: {problems[0].message}", problems, code="sample_invalid")
