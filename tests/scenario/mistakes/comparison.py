"""Compares the outcome of a mutant with that of its original."""

from __future__ import annotations

from collections.abc import Callable
from operator import eq
from typing import Any

from node.language.values import to_json
from tests.scenario.mistakes.simulation import Failure, Outcome

_SHOWN_CHARS = 90


def new_failure(expected: Outcome, found: Outcome) -> Failure | None:
    """Return the first failure of a step that was not expected."""
    known = {each[:-1] for each in expected.failures}
    return next((each for each in found.failures if each[:-1] not in known), None)


def has_failed(expected: Outcome, found: Outcome) -> bool:
    """Return whether a step or the execution has failed unexpectedly."""
    return new_failure(expected, found) is not None or expected.status != found.status == "failed"


def wrong_behaviour(expected: Outcome, found: Outcome, same: Callable[[Any, Any], bool] = eq) -> str:
    """Describe the first wrong request or result, or return "" if there is none.

    A run may fail, but only if every request before the failure is right. Later requests come from the workflow's own
    error handling, such as a compensation or an alert.
    """
    failure, unsent = new_failure(expected, found), list(expected.requests)
    for request in found.requests[: failure.sent if failure else None]:
        candidates = [each for each in unsent if each.step == request.step]
        match = next((each for each in candidates if same(each.content, request.content)), None)
        if match is None:
            right = candidates[0].content if candidates else "nothing"
            return f"step {request.step!r} sent {_difference(right, request.content)}"
        unsent.remove(match)
    if has_failed(expected, found):
        return ""
    if unsent:
        return f"step {unsent[0].step!r} did not send its request"
    if found.status != expected.status:
        return f"the execution is {found.status}, not {expected.status}"
    right, wrong = to_json(expected.output), to_json(found.output)
    return "" if same(right, wrong) else f"the result has {_difference(right, wrong)}"


def _difference(right: Any, wrong: Any, place: str = "") -> str:
    if type(right) is type(wrong) is list and len(right) == len(wrong):
        right, wrong = dict(enumerate(right)), dict(enumerate(wrong))
    if type(right) is type(wrong) is dict and right.keys() == wrong.keys():
        for key in (key for key in right if right[key] != wrong[key]):
            return _difference(right[key], wrong[key], f"{place}.{key}")
    right, wrong = repr(right), repr(wrong)
    start = max(
        0, next((at for at, pair in enumerate(zip(right, wrong, strict=False)) if not eq(*pair)), 0) - 30
    )
    return f"{place} {wrong[start:][:_SHOWN_CHARS]} instead of {right[start:][:_SHOWN_CHARS]}".strip()
