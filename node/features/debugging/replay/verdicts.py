"""What the replay of one execution has come to: plain data, which crosses processes and is printed as JSON."""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct

DifferenceKind = Literal[
    "effect_in_pure_step",  # a function that is declared pure has tried to connect, or to start a process
    "not_repeatable",  # a pure function gives something else, with the same inputs and definition
    "asks_otherwise",  # a step that reads, writes or waits asks something else; its branch ends there
    "asks_anew",  # the recording has no answer for it at all; its branch ends there
    "asks_no_more",  # it has read, written or waited then, and would not
    "signal_unread",  # one that was read then, and that nobody waits for
    "other_result",  # a step gives another value, fails otherwise, or runs and did not, or the reverse
    "stand_ins_decide",  # it leaves the record, and the values that it has read are not the real ones
]
VerdictOutcome = Literal[
    "same",
    "other_result",
    "asks_otherwise",  # also anew, or no more
    "not_repeatable",
    "effect_in_pure_step",
    "stand_ins_decide",
    "not_recorded",
    "not_replayed",  # `why` says it: the definition does not load, a bound is reached
]


class FieldDifference(Struct, frozen=True, kw_only=True):
    """One place at which two values differ. `was` and `would_be` are data for JSON."""

    place: str  # as an expression goes on: `body.amount`, `rows[2].price`; "": the value as a whole
    was: Any = None
    would_be: Any = None
    only: Literal["was", "would_be"] | None = None  # the other side has no such place


class ReplayDifference(Struct, frozen=True, kw_only=True):
    """At one step, in one round."""

    kind: DifferenceKind
    execution: str  # the replayed one, or a child of it
    workflow_id: str
    step: str  # as the new definition calls it, if that has it
    path: tuple[int, ...] = ()
    effect: str = "pure"  # pure | read | write | wait
    fields: tuple[FieldDifference, ...] = ()
    fields_more: int = 0
    text: str = ""  # what fields do not say: `would not run`, `connects to 127.0.0.1:9`
    seq: int | None = None  # the recorded event at which it leaves the record


class ReplayVerdict(Struct, frozen=True, kw_only=True):
    """`differences`: in the order of the replay, so that the first is where the change begins."""

    execution: str
    workflow_id: str
    version: int | None
    outcome: VerdictOutcome
    differences: tuple[ReplayDifference, ...] = ()
    differences_more: int = 0
    why: str = ""  # of `not_recorded` and `not_replayed`
    renamed: dict[str, str] = {}  # steps: the recorded id -> the new one
    not_run: tuple[
        str, ...
    ] = ()  # types of steps that only compute, and were answered for want of their code
    answered: tuple[str, ...] = ()  # steps that have taken somebody's `Answer`
    is_partial: bool = False  # the execution had not ended: it is replayed as far as it had come
