"""Answers to an approval, as the leader checks them: a signal's payload, or a value in the place of its result. Pure.

Values are open here, and what is big in them is a reference, of which the type alone is known.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from node.coordinator.run.decisions import Awaited
from node.errors import Problem, RequestInvalid
from node.values.references import ReferenceInvalid, fields_of, object_of, reference_of
from node.values.sealed import blanked
from workflow import codec
from workflow.level2.decisions import FORM, problem_of
from workflow.level2.questions import OF_RESULT, Asks, answers_in, example_of, problems_of_answer, way_of

_BY_NAME: Final = "it is the name of a payload, or too big for a decision"


def check_answer(each: Awaited, name: str, payload: bytes) -> None:
    """Raises RequestInvalid for a signal that decides nothing there."""
    problem: str | None
    problems: list[Problem] = []
    try:
        if reference_of(payload) is not None:
            problem = _BY_NAME
        elif each.asks is None:
            problem = problem_of(codec.decode(blanked(payload)))
        else:
            problems = _problems(each.asks, payload, ("by",))
            problem = _listed(problems)
    except (codec.CodecError, ReferenceInvalid) as error:
        problem = f"it cannot be read ({error})"
    if problem:
        form = example_of(each.asks) if each.asks is not None and each.asks.takes_more else FORM
        text = f"signal {name} decides an approval, and its payload does not: {problem}. Send {form}"
        raise _invalid(text, problems or [Problem("payload", problem)])


def as_result(each: Awaited, value: bytes) -> bytes:
    """A value in the place of the result of an approval with a form or choices is an answer to it, or says that the
    time was over; it gets the fields that the steps behind it count on. Raises RequestInvalid."""
    asks = each.asks
    if asks is None or not asks.takes_more:
        return value
    said = codec.decode(blanked(value))
    if type(said) is dict and said.get("timed_out") is True:
        answered = [name for name in (*asks.form, "choice") if said.get(name) is not None]
        answered += ["approved"] if said.get("approved") not in (None, False) else []
        problems = [Problem(name, "is no part of a result that has timed out") for name in answered]
        filled = {"approved": False} if not asks.choices else {"choice": None}
        filled_in = {**filled, **dict.fromkeys(asks.form), "path": "timeout"}
    else:
        problems = _problems(asks, value, OF_RESULT)
        missing = {} if problems else {n: v for n, v in answers_in(asks, said).items() if said.get(n) is None}
        filled_in = {**missing, "timed_out": False, "path": None if problems else way_of(asks, said)}
    if problems:
        text = f"the result of approval {each.step} is an answer to it, and this is none: {_listed(problems)}"
        raise _invalid(f"{text}. Give {example_of(asks)}", problems)
    added = {codec.encode(name): codec.encode(one) for name, one in filled_in.items()}
    return object_of(list((dict(fields_of(value) or ()) | added).items()))


def _problems(asks: Asks, value: bytes, beside: Collection[str]) -> list[Problem]:
    unread = [codec.decode(name) for name, field in fields_of(value) or () if reference_of(field) is not None]
    found = problems_of_answer(asks, codec.decode(blanked(value)), unread=unread, beside=beside)
    problems = {problem.path: problem.message for problem in found}
    for name in unread:
        if name in asks.form and asks.form[name].spec.choices:
            problems.setdefault(name, "has choices, and is sent as it is, not by the name of a payload")
    return [Problem(path, message) for path, message in problems.items()]


def _listed(problems: list[Problem]) -> str:
    return "; ".join(f"`{problem.path}` {problem.message}" for problem in problems)


def _invalid(text: str, problems: list[Problem]) -> RequestInvalid:
    return RequestInvalid(f"{text}; nothing was changed", code="decision_invalid", problems=problems)
