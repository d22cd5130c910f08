"""A question, and whether the answer to one holds for another. Pure."""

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
    "answer",  # of the recording: a response, a function's result, what the cache held
    "signal",  # one of that name, or the end of its time
    "child",
    "time",  # it only waits: any question can go on
]
_NOTHING: Final[Mapping[str, Value]] = MappingProxyType({})
PACKAGE: Final = "package"
"""In `beside`. It counts where both questions have it: a stand-in for a package's step does not know its pin."""


class ExternalStepRequest(NamedTuple):
    """Of one step, in one round."""

    type: str
    """Of the step; of a `task`, its function."""
    needs: ResponseKind
    content: Mapping[str, Value] = _NOTHING
    """All that an answer depends on."""
    options: Mapping[str, Value] = _NOTHING
    """Worth telling when it changes, though the answer holds: how long a step waits."""
    failure: StepFailed | None = None
    """The step does not get as far as asking: this is its result."""
    timeout_s: float | None = None
    """Of a request. It counts only where it would have decided."""


class RequestComparison(NamedTuple):
    """`answer_holds` is true beside `fields` where only what stands `beside` the questions differs."""

    is_response_valid: bool
    fields: tuple[FieldDifference, ...] = ()
    more: int = 0
    timeouts_s: tuple[float | None, float | None] = (None, None)  # the old one and the new one


_SAME: Final = RequestComparison(True)


def compare_requests(
    old: ExternalStepRequest, new: ExternalStepRequest, renamed: Mapping[str, str] | None = None
) -> RequestComparison:
    """Two that fail before they ask are the same if they fail alike.

    `renamed`: as for `differences`. It does not count for a request: all of that is sent."""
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
    """What an author has named is no result of a built-in step, whatever the names."""
    return {
        name: AuthoredObject(value)
        if name in ("args", "inputs", "params", "show") and type(value) is dict
        else value
        for name, value in request.content.items()
    }


def _failure(request: ExternalStepRequest) -> dict[str, Value]:
    return {} if request.failure is None else {"error": request.failure.text}
