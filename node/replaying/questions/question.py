"""A question, and whether the answer to one holds for another. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from node.replaying.fields import Written, differences, fields_max
from node.replaying.quotations import is_same_error
from node.replaying.verdicts import Field
from workflow.errors import StepFailed
from workflow.values import Value

Needs = Literal[
    "answer",  # of the recording: a response, a function's result, what the cache held
    "signal",  # one of that name, or the end of its time
    "child",
    "time",  # it only waits: any question can go on
]
_NOTHING: Final[Mapping[str, Value]] = MappingProxyType({})
PACKAGE: Final = "package"
"""In `beside`. It counts where both questions have it: a stand-in for a package's step does not know its pin."""


class Question(NamedTuple):
    """Of one step, in one round."""

    type: str
    """Of the step; of a `task`, its function."""
    needs: Needs
    asked: Mapping[str, Value] = _NOTHING
    """All that an answer depends on."""
    beside: Mapping[str, Value] = _NOTHING
    """Worth telling when it changes, though the answer holds: how long a step waits."""
    failure: StepFailed | None = None
    """The step does not get as far as asking: this is its result."""
    timeout_s: float | None = None
    """Of a request. It counts only where it would have decided."""


class Comparison(NamedTuple):
    """`answer_holds` is true beside `fields` where only what stands `beside` the questions differs."""

    answer_holds: bool
    fields: tuple[Field, ...] = ()
    more: int = 0
    timeouts_s: tuple[float | None, float | None] = (None, None)  # the old one and the new one


_SAME: Final = Comparison(True)


def compared(old: Question, new: Question, renamed: Mapping[str, str] | None = None) -> Comparison:
    """Two that fail before they ask are the same if they fail alike.

    `renamed`: as for `differences`. It does not count for a request: all of that is sent."""
    if old.type != new.type:
        return Comparison(False, (Field(place="type", was=old.type, would_be=new.type),))
    if old.failure is not None or new.failure is not None:
        if old.failure and new.failure and is_same_error(old.failure.text, new.failure.text, renamed or {}):
            return _SAME
        return Comparison(False, *differences(_failure(old), _failure(new)))
    asked = differences(_asked(old), _asked(new), renamed=None if new.type == "http" else renamed)
    was, would_be = dict(old.beside), dict(new.beside)
    if PACKAGE not in was or PACKAGE not in would_be:
        was.pop(PACKAGE, None)
        would_be.pop(PACKAGE, None)
    beside = differences(was, would_be)
    fields = asked.fields + beside.fields
    more = asked.more + beside.more + len(fields[fields_max:])
    return Comparison(not asked, fields[:fields_max], more, (old.timeout_s, new.timeout_s))


def _asked(question: Question) -> dict[str, Value]:
    """What an author has named is no result of a built-in step, whatever the names."""
    return {
        name: Written(value)
        if name in ("args", "inputs", "params", "show") and type(value) is dict
        else value
        for name, value in question.asked.items()
    }


def _failure(question: Question) -> dict[str, Value]:
    return {} if question.failure is None else {"error": question.failure.text}
