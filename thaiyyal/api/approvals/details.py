"""What an `approval` step asks, as `client.decisions.question` gives it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from thaiyyal.models import parse_dataclass

DEFAULT_CHOICES: Final = ("approved", "rejected")
"""The choices of an approval that names none."""
_STEP_WITH_PATH: Final = re.compile(r"(.*)@((?:[0-9]{1,9}(?:,[0-9]{1,9})*)?)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class ApprovalDetails:
    """`status`: `waiting`, `decided`, `timed_out` or `ended`. `show`: its values by their names. `form`: the
    declarations of its fields by theirs. `choices` None: it is approved or rejected. `decisions`: `{"by", "at",
    "answer"}` of each who has answered. `talk`: `{"kind", "by", "to", "text", "at"}` of what else has happened."""

    execution_id: str
    workflow_id: str
    step: str
    path: tuple[int, ...]
    signal: str
    status: str
    title: str | None
    text: str | None
    show: Mapping[str, Any]
    form: Mapping[str, Mapping[str, Any]]
    choices: tuple[str, ...] | None
    since: str | None
    until: str | None
    approvers: tuple[str, ...]
    needed: int
    decisions: tuple[Mapping[str, Any], ...]
    talk: tuple[Mapping[str, Any], ...]
    may_answer: bool
    why_not: str | None
    may_reply: bool
    raw: Mapping[str, Any] = field(repr=False)

    @property
    def id(self) -> str:
        """See `question_id`."""
        return format_approval_step_id(self.execution_id, self.step, self.path)

    def payload(self, choice: str, fields: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """An answer as its signal has it. The node says what is wrong with it."""
        is_yes_or_no = self.choices is None and choice in DEFAULT_CHOICES
        return {
            **(fields or {}),
            **({"approved": choice == "approved"} if is_yes_or_no else {"choice": choice}),
        }


def format_approval_step_id(execution_id: str, step: str, path: Sequence[int] = ()) -> str:
    """`0001a2…/boss`; in loops with the numbers of its items, from 0: `0001a2…/boss@0,2`."""
    in_loops = f"@{','.join(map(str, path))}" if path or _STEP_WITH_PATH.fullmatch(step) else ""
    return f"{execution_id}/{step}{in_loops}"


def parse_approval_step_id(id: str) -> tuple[str, str, tuple[int, ...]]:
    """(execution, step, path) of a question's id. Raises ValueError for what is none."""
    execution_id, _, step = id.partition("/")
    path: tuple[int, ...] = ()
    if (found := _STEP_WITH_PATH.fullmatch(step)) is not None:
        step, path = found[1], tuple(int(part) for part in found[2].split(",") if part)
    if not execution_id or not step:
        raise ValueError(f"{id[:100]!r} is no question: that is EXECUTION/STEP, in a loop EXECUTION/STEP@0")
    return execution_id, step, path


def parse_approval_details(item: Mapping[str, Any]) -> ApprovalDetails:
    """From the object that the API sent."""
    changed = {
        **item,
        **{name: tuple(item[name]) for name in ("path", "approvers", "decisions", "talk")},
        "execution_id": item["execution"],
        "show": {each["name"]: each["value"] for each in item["show"]},
        "form": {each["name"]: each for each in item["form"]},
        "choices": None if item["choices"] is None else tuple(item["choices"]),
        "raw": item,
    }
    return parse_dataclass(ApprovalDetails, changed)
