"""The responses for access policies, authorization decisions and temporary grants."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Struct

from node.authorization.permissions import ROLES
from node.authorization.step_evaluator import StepAction
from node.features.access.policies.queries import GrantView
from node.schema.json_fields import (
    Count,
    Doc,
    Envelope,
    JsonName,
    NullIfEmpty,
    Schema,
    Timestamp,
    from_fields,
    schema_name,
)

RoleName = Annotated[str, Schema(enum=list(ROLES))]
_Outcome = Literal["yes", "no", "held"]
_Notes = Annotated[Sequence[str], Doc("Human-readable notes on other conditions that apply to steps.")]


class PolicySummary(Struct, frozen=True):
    """The effect and the approval requirement of one policy."""

    id: str
    effect: Literal["permit", "forbid"]
    agree: str | None
    urgent_s: NullIfEmpty[float]
    step_actions: Annotated[
        Sequence[StepAction],
        JsonName("of_steps"),
        Doc("The step actions that the rule covers. Empty if the rule applies to users."),
    ]


@schema_name("Rules")
class PoliciesResponse(Struct, frozen=True):
    """The policies of a tenant or of the cluster."""

    text: str
    revision: Count
    notes: _Notes
    changed_at: NullIfEmpty[Timestamp]
    changed_by: NullIfEmpty[str]
    rules: list[PolicySummary]


class ChangedCall(Struct, frozen=True):
    """A past call that the proposed policies decide differently."""

    who: str
    action: Annotated[str, JsonName("operation")]
    thing: str
    before: _Outcome
    after: _Outcome
    rules: Sequence[str]
    count: Count
    last_at: Timestamp


@schema_name("RulesPlan")
class PolicyPlan(Struct, frozen=True):
    """The effect of proposed policies on past calls."""

    since: Annotated[Timestamp, Doc("The start of the audit log period that was analyzed.")]
    calls: Count
    notes: _Notes
    without_groups: Annotated[
        Count,
        Doc("The number of callers whose groups are unknown. They are evaluated as members of no group."),
    ]
    changes: Annotated[list[ChangedCall], Doc("The first 500 calls that would be decided differently.")]
    changes_total: Annotated[Count, Doc("The number of such calls, including those that are not listed.")]


@schema_name("Grant")
class GrantResponse(Struct, frozen=True):
    """A temporary grant."""

    id: str
    who: str
    role: RoleName
    workflows: Annotated[
        Sequence[str], Doc("The workflows that the grant is limited to. Empty means all workflows.")
    ]
    rules: Annotated[
        Sequence[str],
        Doc(
            "Set after a break-glass request. Such a grant gives no role, but lets calls run before the "
            "approval that these rules require."
        ),
    ]
    until: Timestamp
    reason: str
    made_at: Timestamp
    made_by: str
    suspended: Annotated[bool, Doc("The grant has no effect until an admin reactivates it.")]
    used_at: Annotated[NullIfEmpty[Timestamp], Doc("The time of the holder's last API call, to the minute.")]
    notes: Annotated[Sequence[str], Doc("Warnings about what a new grant can reach. Empty in lists.")] = ()

    @classmethod
    def of(cls, view: GrantView, notes: Sequence[str] = ()) -> GrantResponse:
        return from_fields(cls, view.grant, id=view.id, notes=notes)


@schema_name("Rights")
class ExplanationResponse(Struct, frozen=True):
    """An authorization decision, with the policies, role and grants that lead to it."""

    who: str
    answer: Annotated[_Outcome, Doc("The decision. `held` means that the call is allowed after approval.")]
    rules: Annotated[Sequence[str], Doc("The rules that determined the decision.")]
    permitted_by: Annotated[
        Sequence[str], Doc("The rules that permit the call, even if it still needs approval.")
    ]
    max_age_s: Annotated[
        int | None, Doc("The call would be allowed if the login were at most this many seconds old.")
    ]
    signers: Annotated[
        Sequence[str] | None,
        Doc("The signers that the rules name, if signatures would satisfy one of the rules."),
    ]
    agree: Annotated[list[str], Doc("The required approvals.")]
    problem: NullIfEmpty[str]
    role: str
    notes: _Notes
    grants: list[GrantResponse]


Grants = Annotated[list[GrantResponse], Envelope("Grants", "grants")]
