"""Validates approval decisions, which arrive as a signal's payload or as a replacement for the step's result.

The values are not encrypted here. Their large parts are references, of which only the type is known. This module does
no I/O.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from node.coordinator.run.approvals.decisions import SignalStep
from node.errors import Problem, RequestInvalid
from node.language import codec
from node.language.v2.steps.approval_decisions import DECISION_FORMAT_HINT, decision_problem
from node.language.v2.steps.approval_forms import (
    RESULT_METADATA_FIELDS,
    ApprovalSpec,
    decision_port_of,
    example_response,
    form_values_of,
    validate_response,
)
from node.values.encrypted_format import blank_opaque_values
from node.values.references import ReferenceInvalid, fields_of, object_of, reference_of

_IS_REFERENCE_PROBLEM: Final = "it is a reference to a payload, or too large for a decision"


def check_decision(each: SignalStep, name: str, payload: bytes) -> None:
    """Raise RequestInvalid if the signal's payload is not a valid decision for the approval."""
    problem: str | None
    problems: list[Problem] = []
    try:
        if reference_of(payload) is not None:
            problem = _IS_REFERENCE_PROBLEM
        elif each.asks is None:
            problem = decision_problem(codec.decode(blank_opaque_values(payload)))
        else:
            problems = _problems(each.asks, payload, ("by",))
            problem = _format_problems(problems)
    except (codec.CodecError, ReferenceInvalid) as error:
        problem = f"it cannot be read ({error})"
    if problem:
        form = (
            example_response(each.asks)
            if each.asks is not None and each.asks.has_form_or_choices
            else DECISION_FORMAT_HINT
        )
        text = f"signal {name} decides an approval, but its payload is not a valid decision: {problem}. Send {form}"
        raise _invalid(text, problems or [Problem("payload", problem)])


def to_approval_result(each: SignalStep, value: bytes) -> bytes:
    """Validate a value that replaces an approval's result, and add the fields that downstream steps expect.

    This applies only to an approval with a form or choices. Raises RequestInvalid unless the value is a valid decision
    or a timeout result.
    """
    asks = each.asks
    if asks is None or not asks.has_form_or_choices:
        return value
    decision = codec.decode(blank_opaque_values(value))
    if type(decision) is dict and decision.get("timed_out") is True:
        answered = [name for name in (*asks.form, "choice") if decision.get(name) is not None]
        answered += ["approved"] if decision.get("approved") not in (None, False) else []
        problems = [Problem(name, "is not allowed in a result that has timed out") for name in answered]
        filled = {"approved": False} if not asks.choices else {"choice": None}
        filled_in = {**filled, **dict.fromkeys(asks.form), "path": "timeout"}
    else:
        problems = _problems(asks, value, RESULT_METADATA_FIELDS)
        missing = (
            {}
            if problems
            else {n: v for n, v in form_values_of(asks, decision).items() if decision.get(n) is None}
        )
        filled_in = {
            **missing,
            "timed_out": False,
            "path": None if problems else decision_port_of(asks, decision),
        }
    if problems:
        text = f"the result of approval {each.step} must be a valid decision: {_format_problems(problems)}"
        raise _invalid(f"{text}. Give {example_response(asks)}", problems)
    added = {codec.encode(name): codec.encode(one) for name, one in filled_in.items()}
    return object_of(list((dict(fields_of(value) or ()) | added).items()))


def _problems(asks: ApprovalSpec, value: bytes, beside: Collection[str]) -> list[Problem]:
    unread = [codec.decode(name) for name, field in fields_of(value) or () if reference_of(field) is not None]
    found = validate_response(asks, codec.decode(blank_opaque_values(value)), unread=unread, beside=beside)
    problems = {problem.path: problem.message for problem in found}
    for name in unread:
        if name in asks.form and asks.form[name].spec.choices:
            problems.setdefault(
                name, "has choices, so it must be sent inline, not as a reference to a payload"
            )
    return [Problem(path, message) for path, message in problems.items()]


def _format_problems(problems: list[Problem]) -> str:
    return "; ".join(f"`{problem.path}` {problem.message}" for problem in problems)


def _invalid(text: str, problems: list[Problem]) -> RequestInvalid:
    return RequestInvalid(f"{text}; nothing was changed", code="decision_invalid", problems=problems)
