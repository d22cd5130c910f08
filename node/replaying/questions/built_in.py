"""The questions of the built-in types that wait, and of `analytics`.

Each is made of the step's filled data and of what its own `wait` has made of that. A name that a step has only from its
id is no part of one: renaming changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, Final

from node.replaying.questions.question import Question
from workflow.level2.decisions import deciders_of
from workflow.level2.operators import scalar_text
from workflow.level2.shapes import duration_s
from workflow.steps.base import Suspend
from workflow.values import Value, time_rfc3339

Data = Mapping[str, Any]


def _said(**fields: Value) -> dict[str, Value]:
    return {name: value for name, value in fields.items() if value is not None}


def _delay(data: Data, wait: Suspend | None) -> Question:
    if wait is not None and wait.until is not None:
        try:
            until: Value = time_rfc3339(datetime.fromtimestamp(wait.until, UTC))
        except (OverflowError, ValueError):  # at an end of the calendar
            until = wait.until
        return Question("delay", "time", beside={"until": until})
    return Question("delay", "time", beside={"duration_s": wait.duration_s if wait else 0.0})


def _signal(data: Data, wait: Suspend | None) -> Question:
    assert wait is not None
    return Question("wait_signal", "signal", {"name": wait.name}, _said(timeout_s=wait.duration_s))


def _approval(data: Data, wait: Suspend | None) -> Question:
    """Whoever is shown something else may decide otherwise, and so may somebody else."""
    assert wait is not None
    deciders, escalate = deciders_of(data), data.get("escalate")
    asked = _said(
        name=data.get("name") or None,
        title=data.get("title") or None,
        text=data.get("text") or None,
        show=data.get("show") or {},
        form=data.get("form") or {},
        choices=data.get("choices") or None,
        approvers=sorted(set(data.get("approvers") or ())),
        needed=float(deciders.needed),
        not_starter=deciders.not_starter,
    )
    beside = _said(
        timeout_s=wait.duration_s,
        remind_s=duration_s(data.get("remind")),
        escalate=escalate and {"after_s": duration_s(escalate["after"]), "to": sorted(set(escalate["to"]))},
        link=data.get("link") is True,
    )
    return Question("approval", "signal", asked, beside)


def _child(data: Data, wait: Suspend | None) -> Question:
    assert wait is not None
    request = wait.data
    version = scalar_text(request["version"]) if request["version"] is not None else "live"
    asked = {"workflow_id": request["workflow_id"], "version": version, "inputs": request["inputs"]}
    return Question("sub_workflow", "child", asked)


def _cache(data: Data, wait: Suspend | None) -> Question:
    assert wait is not None
    asked = {"cache_op": data["cache_op"], "cache_key": wait.name}
    if data["cache_op"] != "set":
        return Question("cache", "answer", asked)
    return Question("cache", "answer", asked | {"value": wait.data}, {"ttl_s": wait.duration_s})


def _rate_limiter(data: Data, wait: Suspend | None) -> Question:
    assert wait is not None
    key = wait.name if data.get("key") else None
    beside = _said(key=key, max_requests=wait.data["count"], per_duration_s=wait.data["window_s"])
    return Question("rate_limiter", "time", beside=beside)


def _throttle(data: Data, wait: Suspend | None) -> Question:
    assert wait is not None
    key = wait.name if data.get("key") else None
    return Question(
        "throttle", "time", beside=_said(key=key, requests_per_second=data["requests_per_second"])
    )


WAITS: Final[Mapping[str, Callable[[Data, Suspend | None], Question]]] = MappingProxyType(
    {
        "delay": _delay,
        "wait_signal": _signal,
        "approval": _approval,
        "sub_workflow": _child,
        "cache": _cache,
        "rate_limiter": _rate_limiter,
        "throttle": _throttle,
    }
)
LOOPS: Final = frozenset({"for_each", "while_loop"})
"""They wait for their own rounds, and ask nothing."""
