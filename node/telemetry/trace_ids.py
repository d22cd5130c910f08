"""Parses and formats W3C Trace Context, and derives span IDs. This module does no I/O.

Callers and other services see two headers:

    traceparent: 00-<trace ID, 32 hex digits>-<parent span ID, 16>-<01: sampled, 00: not>
    tracestate:  vendor=value,other=…

Inside the cluster, a trace is one string. It is either the `traceparent`, or the same with version `fe` and the
`tracestate` appended.

A span's ID is derived from its execution, attempt or step. Each node can therefore export its own spans and name those
of other nodes as parents, and only that one string has to be sent or stored.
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
"""The maximum length of a propagated `tracestate`, which is the minimum that the standard asks for."""
_MEMBERS_MAX: Final = 32  # The standard's limit. A state with more members is invalid.
_LONG_MEMBER: Final = 128  # Longer members are dropped first when the state is too long.

_TRACEPARENT: Final = re.compile(
    r"(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)
_MEMBER: Final = re.compile(r"[a-z0-9][a-z0-9_\-*/@]{0,255}=[ -+\--<>-~]{0,255}[!-+\--<>-~]")
_WITH_STATE: Final = "fe"

current_trace: ContextVar[str] = ContextVar("current_trace", default="")
"""The trace of the API request that is being served, or "" if it is not traced."""


class TraceParent(NamedTuple):
    """The fields of a `traceparent` header."""

    trace_id: str
    parent_id: str
    sampled: bool


def parse(text: str) -> TraceParent | None:
    """Parse a `traceparent`, or return None. As the standard requires, later versions' extra fields are ignored."""
    found = _TRACEPARENT.fullmatch(text)
    if found is None or (found[4] and text.startswith("00")):
        return None
    return TraceParent(found[1], found[2], bool(int(found[3], 16) & 1))


def parse_state(lines: Sequence[str]) -> str:
    """Return the `tracestate` to propagate for these header lines, or "" if they are invalid."""
    members = [member.strip(" \t") for line in lines for member in line.split(",")]
    members = [member for member in members if member]
    if len(members) > _MEMBERS_MAX or not all(map(_MEMBER.fullmatch, members)):
        return ""
    if len(",".join(members)) > STATE_CHARS_MAX:
        members = [member for member in members if len(member) <= _LONG_MEMBER]
    while len(state := ",".join(members)) > STATE_CHARS_MAX:
        members.pop()
    return state


def normalize_trace(text: str) -> str:
    """Return another node's trace string in this version's format, or "" if it is invalid."""
    found = parse(text) if text else None
    if found is None:
        return ""
    state = parse_state([text[56:]]) if text.startswith(_WITH_STATE) else ""
    return format_trace(found.trace_id, found.parent_id, sampled=found.sampled, state=state)


def format_trace(trace_id: str, span_id: str, *, sampled: bool, state: str = "") -> str:
    """Build the trace string to propagate, with `span_id` as the parent."""
    text = f"{trace_id}-{span_id}-{'01' if sampled else '00'}"
    return f"{_WITH_STATE}-{text}-{state}" if state else f"00-{text}"


def with_parent_span(trace: str, span_id: str) -> str:
    """Return the trace string with `span_id` as its parent."""
    return f"{trace[:36]}{span_id}{trace[52:]}"


def is_sampled(trace: str) -> bool:
    """Return whether the trace's spans are recorded."""
    return trace[53:55] == "01"


def traceparent(trace: str) -> str:
    """Return the `traceparent` header, or "" if there is no trace."""
    return f"00{trace[2:55]}" if trace else ""


def tracestate(trace: str) -> str:
    """Return the `tracestate` header, or "" if there is none."""
    return trace[56:]


def span_id_of(*about: object) -> str:
    """Derive a span ID of 16 hexadecimal digits from the arguments."""
    return blake2b("\0".join(map(str, about)).encode(), digest_size=8).hexdigest()


@lru_cache(maxsize=1024)  # Every span and task of the execution needs it.
def execution_span(execution_id: str, generation: int) -> str:
    """Return an execution's span ID. A retry increases `generation`, and so gets a new span."""
    return span_id_of("execution", execution_id, generation)


def task_span(task: Task, attempt: int | None = None) -> str:
    """Return the span ID of the task's attempt, or of another `attempt` of the same segment."""
    number = task.attempt if attempt is None else attempt
    return span_id_of("task", task.execution_id, task.segment, task.path, number)


def loop_span(execution_id: str, path: tuple[int, ...], body: int) -> str:
    """Return the span ID of the attempt that started a loop. The spans of its iterations link to it."""
    return span_id_of("rounds", execution_id, path, body)


def step_span(task: Task, step_id: str) -> str:
    """Return the span ID of a step in an attempt."""
    return span_id_of("step", task.execution_id, task.segment, task.path, task.attempt, step_id)
