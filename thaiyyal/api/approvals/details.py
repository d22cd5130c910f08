"""The form and status of an `approval` step, as `client.approvals.details` returns them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final

from thaiyyal._transport.decoding import computed, decode, json_key

DEFAULT_CHOICES: Final = ("approved", "rejected")
"""The choices of an approval that does not define its own."""
_STEP_WITH_PATH: Final = re.compile(r"(.*)@((?:[0-9]{1,9}(?:,[0-9]{1,9})*)?)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class ApprovalDetails:
    """The content, form and status of an approval.

    - `status`: `waiting`, `decided`, `timed_out` or `ended`.
    - `show`: the values to display, by name.
    - `form`: the field declarations, by name.
    - `choices`: None if the approval can only be approved or rejected.
    - `decisions`: `{"by", "at", "answer"}` for each approver who has responded.
    - `activity`: `{"kind", "by", "to", "text", "at"}` for other activity, such as delegations and replies.
    """

    execution_id: str = field(metadata=json_key("execution"))
    workflow_id: str
    step: str
    path: tuple[int, ...]
    signal: str
    status: str
    title: str | None
    text: str | None
    show: Mapping[str, Any] = field(
        metadata=computed(lambda item: {each["name"]: each["value"] for each in item["show"]})
    )
    form: Mapping[str, Mapping[str, Any]] = field(
        metadata=computed(lambda item: {each["name"]: each for each in item["form"]})
    )
    choices: tuple[str, ...] | None
    since: str | None
    until: str | None
    approvers: tuple[str, ...]
    needed: int
    decisions: tuple[Mapping[str, Any], ...]
    activity: tuple[Mapping[str, Any], ...] = field(metadata=json_key("talk"))
    may_decide: bool = field(metadata=json_key("may_answer"))
    why_not: str | None
    may_reply: bool
    raw: Mapping[str, Any] = field(repr=False)

    @property
    def id(self) -> str:
        """The id of this approval. See `format_approval_step_id`."""
        return format_approval_step_id(self.execution_id, self.step, self.path)

    def payload(self, choice: str, fields: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Build the signal payload for a response. The node validates it."""
        is_yes_or_no = self.choices is None and choice in DEFAULT_CHOICES
        return {
            **{  # A form takes no zone name.
                name: each.isoformat() if isinstance(each, datetime) else each
                for name, each in (fields or {}).items()
            },
            **({"approved": choice == "approved"} if is_yes_or_no else {"choice": choice}),
        }


def format_approval_step_id(execution_id: str, step: str, path: Sequence[int] = ()) -> str:
    """Return an id such as `0001a2…/boss`, or `0001a2…/boss@0,2` with zero-based loop indexes."""
    in_loops = f"@{','.join(map(str, path))}" if path or _STEP_WITH_PATH.fullmatch(step) else ""
    return f"{execution_id}/{step}{in_loops}"


def parse_approval_step_id(id: str) -> tuple[str, str, tuple[int, ...]]:
    """Split the id of an approval step into `(execution, step, path)`, or raise `ValueError`."""
    execution_id, _, step = id.partition("/")
    if "/" in step and re.fullmatch("[0-9a-f]{6,26}", execution_id) is None:  # WORKFLOW/KEY/STEP
        execution_id, _, step = id.rpartition("/")
    path: tuple[int, ...] = ()
    if (found := _STEP_WITH_PATH.fullmatch(step)) is not None:
        step, path = found[1], tuple(int(part) for part in found[2].split(",") if part)
    if not execution_id or not step:
        raise ValueError(
            f"{id[:100]!r} is not an approval ID; use EXECUTION/STEP, or EXECUTION/STEP@0 in a loop"
        )
    return execution_id, step, path


def parse_approval_details(item: Mapping[str, Any]) -> ApprovalDetails:
    """Build an `ApprovalDetails` from its JSON object."""
    return decode(ApprovalDetails, item)
