"""Which trace something belongs to, by W3C's Trace Context, and the ids of spans. Pure.

What callers and other services see are two headers:

    traceparent: 00-<trace id, 32 hex digits>-<id of the parent span, 16>-<01: sampled, 00: not>
    tracestate:  vendor=what it wants to know,other=…

Within the cluster a trace is one text: the `traceparent`, or `fe-…` of the same form with the `tracestate` behind it,
which a node of 0.1.0 reads as a later version of the standard: it passes the state over.

The id of a span follows from what it is about (an execution, an attempt, a step). So each node can tell its own spans
and name those of others as parents, and nothing but that text has to travel or be stored.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextvars import ContextVar
from functools import lru_cache
from hashlib import blake2b
from typing import Final, NamedTuple

from node.language.messages import Task

STATE_CHARS_MAX: Final = 512
"""Of a `tracestate` that are passed on, which is as many as the standard wants at least."""
_MEMBERS_MAX: Final = 32  # the standard's own bound: a state with more is none
_LONG_MEMBER: Final = 128  # longer ones go first where there are too many letters

_TRACEPARENT: Final = re.compile(
    r"(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)
_MEMBER: Final = re.compile(r"[a-z0-9][a-z0-9_\-*/@]{0,255}=[ -+\--<>-~]{0,255}[!-+\--<>-~]")
_WITH_STATE: Final = "fe"

current_trace: ContextVar[str] = ContextVar("current_trace", default="")
"""The trace of the API request that is being answered; "": it is not traced."""


class TraceParent(NamedTuple):
    """What a `traceparent` says."""

    trace_id: str
    parent_id: str
    sampled: bool


def parse(text: str) -> TraceParent | None:
    """None for what is no `traceparent`. Later versions are read as far as this one goes, as the standard wants."""
    found = _TRACEPARENT.fullmatch(text)
    if found is None or (found[4] and text.startswith("00")):
        return None
    return TraceParent(found[1], found[2], bool(int(found[3], 16) & 1))


def parse_state(lines: Sequence[str]) -> str:
    """The `tracestate` of these header lines, as it is passed on; "" for what is none."""
    members = [member.strip(" \t") for line in lines for member in line.split(",")]
    members = [member for member in members if member]
    if len(members) > _MEMBERS_MAX or not all(map(_MEMBER.fullmatch, members)):
        return ""
    if len(",".join(members)) > STATE_CHARS_MAX:
        members = [member for member in members if len(member) <= _LONG_MEMBER]
    while len(state := ",".join(members)) > STATE_CHARS_MAX:
        members.pop()
    return state


def normalize_trace(text: str, *, with_state: bool) -> str:
    """A trace that another node has sent, as this version writes it; "" for what is none. `with_state`: whoever reads
    it knows what stands behind (feature level 2)."""
    found = parse(text) if text else None
    if found is None:
        return ""
    state = parse_state([text[56:]]) if with_state and text.startswith(_WITH_STATE) else ""
    return format_trace(found.trace_id, found.parent_id, sampled=found.sampled, state=state)


def format_trace(trace_id: str, span_id: str, *, sampled: bool, state: str = "") -> str:
    """For whoever comes next."""
    text = f"{trace_id}-{span_id}-{'01' if sampled else '00'}"
    return f"{_WITH_STATE}-{text}-{state}" if state else f"00-{text}"


def with_parent_span(trace: str, span_id: str) -> str:
    """The same trace, with another parent."""
    return f"{trace[:36]}{span_id}{trace[52:]}"


def is_sampled(trace: str) -> bool:
    """Whether somebody tells its spans."""
    return trace[53:55] == "01"


def traceparent(trace: str) -> str:
    """The header of this name; "" for no trace."""
    return f"00{trace[2:55]}" if trace else ""


def tracestate(trace: str) -> str:
    """The header of this name; "" for none."""
    return trace[56:]


def span_id_of(*about: object) -> str:
    """Sixteen hex digits."""
    return blake2b("\0".join(map(str, about)).encode(), digest_size=8).hexdigest()


@lru_cache(maxsize=1024)  # each of its spans and tasks names it
def execution_span(execution_id: str, generation: int) -> str:
    """`generation` grows when an execution is retried: it then has another span."""
    return span_id_of("execution", execution_id, generation)


def task_span(task: Task, attempt: int | None = None) -> str:
    """Of this attempt, or of another one of the same segment."""
    number = task.attempt if attempt is None else attempt
    return span_id_of("task", task.execution_id, task.segment, task.path, number)


def loop_span(execution_id: str, path: tuple[int, ...], body: int) -> str:
    """Of the attempt that began the rounds of a loop: what runs in them is linked with it."""
    return span_id_of("rounds", execution_id, path, body)


def step_span(task: Task, step_id: str) -> str:
    """Of a step in an attempt."""
    return span_id_of("step", task.execution_id, task.segment, task.path, task.attempt, step_id)
