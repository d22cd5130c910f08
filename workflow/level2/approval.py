"""The step `approval`: what it asks when it begins to wait, and its result. The coordinator judges who answers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from workflow import codec
from workflow.level2 import questions
from workflow.level2.control import timeout_s_of
from workflow.level2.decisions import (
    CLAIMED,
    DECISIONS,
    approver_chars_max,
    approvers_max,
    are_too_few,
    deciders_of,
    problem_of,
    signal_name,
)
from workflow.level2.operators import plain, scalar_text
from workflow.level2.questions import CHOICE, Asks, answers_in, asks_of, problems_of_answer, way_of
from workflow.level2.shapes import duration_s, has_template
from workflow.messages import Ask
from workflow.steps.base import RunState, Services, Step, StepFailed, Suspend
from workflow.values import Bytes, Value, json_form


def wait_approval(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Suspend:
    """For the signal of a decision, at most `timeout`. Approvers that are computed go along with the wait: who sends
    the decision is known to the coordinator alone. So do those of a question, for its reminders."""
    data, raw = step.data or {}, step.raw or {}
    name = _text(signal_name(step.id, step.type, data))
    ask = _ask(data)
    approvers = data.get("approvers")
    if not has_template(raw.get("approvers")) and not (ask and approvers):
        approvers = None
    if approvers is not None:
        _check_approvers(approvers)
    needed = deciders_of(data).needed
    if are_too_few(data.get("approvers"), needed):
        raise _invalid(f"needed is {needed}, and its approvers are fewer")
    return Suspend("signal", duration_s=timeout_s_of(step, data), name=name, data=approvers, ask=ask)


def _check_approvers(approvers: Sequence[str]) -> None:
    """Nobody could ever decide, or there is a mistake in what they are computed of."""
    problem = None
    if not approvers or not all(name.strip() for name in approvers):
        problem = "are computed, and one of them is empty" if approvers else "are computed, and there is none"
    elif len(approvers) > approvers_max:
        problem = f"are {len(approvers)}, over {approvers_max}: name a group"
    elif any(len(name) > approver_chars_max for name in approvers):
        problem = f"have a name of more than {approver_chars_max} characters"
    if problem is not None:
        raise _invalid(f"approvers {problem}")


def _ask(data: Mapping[str, Any]) -> Ask | None:
    """None: there is nothing to show, and nobody to tell."""
    show, escalate = data.get("show") or {}, data.get("escalate")
    if problem := questions.show_problem(show):
        raise _invalid(f"show {problem}")
    if escalate is not None and (found := questions.escalation_problem(escalate, is_filled=True)):
        raise _invalid(" ".join(found))
    title, text = _words(data, "title"), _words(data, "text")
    if not (title or text or show or escalate or data.get("remind")):
        return None
    return Ask(
        codec.encode(_line(title)) if title else None,
        [codec.encode(text or None), *[codec.encode(plain(value)) for value in show.values()]],
        tuple(show),
        duration_s(data.get("remind")) or 0.0,
        (duration_s(escalate["after"]) or 0.0) if escalate else 0.0,
        tuple(escalate["to"]) if escalate else (),
    )


def _words(data: Mapping[str, Any], field: str) -> str:
    value = data.get(field)
    if type(value) is Bytes and scalar_text(value) is None:
        raise _invalid(f"{field} is a file that is no text; put it into `show`")
    return "" if value is None else _text(value)


def _line(title: str) -> str:
    most = questions.title_chars_max
    line = " ".join(title[: 10 * most].split())
    return line if len(line) <= most else line[: most - 1] + "…"


def _text(value: Value) -> str:
    text = scalar_text(value)
    return text if text is not None else json_form(value)


def _invalid(text: str) -> StepFailed:
    return StepFailed(f"approval.{text}", code="invalid_data", retryable=False)


def run_approval(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Who decided what, with the answers to its form; ports `approved` and `rejected` or its choices, and `timeout`.
    `by` is of the coordinator, which knows the sender.

    What decides nothing is refused before it gets here; a release that did not refuse it may have kept it: the step
    waits on. Where several decide, those who had agreed are told at the end of the time, too.
    """
    received, asks = state.resumed, asks_of(step.raw or {})
    has_decision = received is not None and "payload" in received
    decision = received["payload"] if has_decision else received or {}
    if has_decision and not _decides(asks, decision):
        return wait_approval(step, inputs, state, services)
    has_choices = asks is not None and asks.choices
    result: dict[str, Value] = {
        **({CHOICE: decision.get(CHOICE)} if has_choices else {"approved": decision.get("approved") is True}),
        "by": decision.get("by"),
        "comment": decision.get("comment"),
        "value": inputs[0] if inputs else None,
        "timed_out": not has_decision,
        "path": way_of(asks, decision) if has_decision else "timeout",
    }
    if asks is not None:
        result |= answers_in(asks, decision) if has_decision else dict.fromkeys(asks.form)
    if deciders_of(step.data or {}).needed > 1:
        each = decision.get(DECISIONS, [])
        result[DECISIONS] = each if asks is None else [one | answers_in(asks, one) for one in each]
    return {**result, CLAIMED: decision[CLAIMED]} if CLAIMED in decision else result


def _decides(asks: Asks | None, decision: Value) -> bool:
    if asks is None:
        return problem_of(decision, is_checked=True) is None
    # whether a big text is all blanks the coordinator could not see
    unread = decision.keys() if type(decision) is dict else ()
    return not problems_of_answer(asks, decision, unread=unread, beside=("by", CLAIMED, DECISIONS))
