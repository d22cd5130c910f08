"""The responses for access policies, authorization decisions and temporary grants."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Struct

from node.authorization.permissions import ROLES
from node.authorization.step_evaluator import StepAction
from node.features.access.policies.queries import GrantView
from node.json_fields import (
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
_Notes = Annotated[Sequence[str], Doc("For people: what else holds for steps.")]


class PolicySummary(Struct, frozen=True):
    """The effect and the approval requirement of one policy."""

    id: str
    effect: Literal["permit", "forbid"]
    agree: str | None
    urgent_s: NullIfEmpty[float]
    step_actions: Annotated[
        Sequence[StepAction],
        JsonName("of_steps"),
        Doc("The actions of steps that it names; empty: it is about people."),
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

    since: Annotated[Timestamp, Doc("As far back as the audit log was looked at.")]
    calls: Count
    notes: _Notes
    without_groups: Annotated[Count, Doc("Callers whose groups are not known: judged as if in none.")]
    changes: list[ChangedCall]


@schema_name("Grant")
class GrantResponse(Struct, frozen=True):
    """A temporary grant."""

    id: str
    who: str
    role: RoleName
    workflows: Annotated[Sequence[str], Doc("Only for these; empty: for all.")]
    rules: Annotated[
        Sequence[str],
        Doc("After an urgent call: it gives no role, and lets calls go before the agreement of these."),
    ]
    until: Timestamp
    reason: str
    made_at: Timestamp
    made_by: str
    suspended: Annotated[bool, Doc("The grant has no effect until an admin confirms it.")]
    used_at: Annotated[
        NullIfEmpty[Timestamp], Doc("When whoever has it has last called something, to the minute.")
    ]

    @classmethod
    def of(cls, view: GrantView) -> GrantResponse:
        return from_fields(cls, view.grant, id=view.id)


@schema_name("Rights")
class ExplanationResponse(Struct, frozen=True):
    """An authorization decision, with the policies, role and grants that lead to it."""

    who: str
    answer: Annotated[_Outcome, Doc("held: yes, once others have agreed.")]
    rules: Annotated[Sequence[str], Doc("Those that have decided.")]
    permitted_by: Annotated[Sequence[str], Doc("Rules, also if it is held.")]
    max_age_s: Annotated[int | None, Doc("A login no older than this would do.")]
    signers: Annotated[
        Sequence[str] | None, Doc("Signatures would satisfy one of the rules, which name these.")
    ]
    agree: Annotated[list[str], Doc("Whose agreement is asked for.")]
    problem: NullIfEmpty[str]
    role: str
    notes: _Notes
    grants: list[GrantResponse]


Grants = Annotated[list[GrantResponse], Envelope("Grants", "grants")]
