"""A step's external request, and whether the response to one request is valid for another. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from node.features.debugging.replay.quotations import is_same_error
from node.features.debugging.replay.value_diff import AuthoredObject, diff_values, fields_max
from node.features.debugging.replay.verdicts import FieldDifference
from node.language.errors import StepFailed
from node.language.values import Value

ResponseKind = Literal[
    "answer",  # from the recording: an HTTP response, function result or cached value
    "signal",  # a signal of that name, or a timeout
    "child",
    "time",  # the step only waits, so it can continue with any request
]
_NOTHING: Final[Mapping[str, Value]] = MappingProxyType({})
PACKAGE: Final = "package"
"""The key of the package pin in `options`. It is compared only if both requests have it, since a stub has no pin."""


class ExternalStepRequest(NamedTuple):
    """The request of one step in one round."""

    type: str
    """The step type, or the function name for a `task` step."""
    needs: ResponseKind
    content: Mapping[str, Value] = _NOTHING
    """Everything that the response depends on."""
    options: Mapping[str, Value] = _NOTHING
    """Settings whose changes are reported but leave the response valid, such as how long a step waits."""
    failure: StepFailed | None = None
    """The step's error, if it fails before making the request."""
    timeout_s: float | None = None
    """The HTTP timeout. A change matters only if it would have changed the outcome."""


class RequestComparison(NamedTuple):
    """The differences between two requests. The response is still valid if only their `options` differ."""

    is_response_valid: bool
    fields: tuple[FieldDifference, ...] = ()
    more: int = 0
    timeouts_s: tuple[float | None, float | None] = (None, None)  # the old one and the new one


_SAME: Final = RequestComparison(True)


def compare_requests(
    old: ExternalStepRequest, new: ExternalStepRequest, renamed: Mapping[str, str] | None = None
) -> RequestComparison:
    """Compare two requests. Steps that fail before making a request are equal if their errors are.

    `renamed` works as in `diff_values`. It is ignored for HTTP requests, because all their content is sent.
    """
    if old.type != new.type:
        return RequestComparison(False, (FieldDifference(place="type", was=old.type, would_be=new.type),))
    if old.failure is not None or new.failure is not None:
        if old.failure and new.failure and is_same_error(old.failure.text, new.failure.text, renamed or {}):
            return _SAME
        return RequestComparison(False, *diff_values(_failure(old), _failure(new)))
    content_diff = diff_values(
        _comparable_content(old), _comparable_content(new), renamed=None if new.type == "http" else renamed
    )
    was, would_be = dict(old.options), dict(new.options)
    if PACKAGE not in was or PACKAGE not in would_be:
        was.pop(PACKAGE, None)
        would_be.pop(PACKAGE, None)
    options_diff = diff_values(was, would_be)
    fields = content_diff.fields + options_diff.fields
    more = content_diff.more + options_diff.more + len(fields[fields_max:])
    return RequestComparison(not content_diff, fields[:fields_max], more, (old.timeout_s, new.timeout_s))


def _comparable_content(request: ExternalStepRequest) -> dict[str, Value]:
    """Wrap author-defined objects, so that their field names are never mistaken for a built-in step's result."""
    return {
        name: AuthoredObject(value)
        if name in ("args", "inputs", "params", "show") and type(value) is dict
        else value
        for name, value in request.content.items()
    }


def _failure(request: ExternalStepRequest) -> dict[str, Value]:
    return {} if request.failure is None else {"error": request.failure.text}
