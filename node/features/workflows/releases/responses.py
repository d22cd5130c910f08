"""The response types of the routes for labels and releases."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.coordinator.engine import Compatibility
from node.coordinator.leader.versions.node_requirements import WorkflowNodeUsage
from node.coordinator.state.resources.releases import RUNNING, OutcomeTally
from node.coordinator.state.resources.workflows import VersionLabel
from node.features.workflows.releases.canary_analysis import bad_rate_interval
from node.features.workflows.releases.queries import LabelsView, ReleaseView
from node.language.policies.placement import to_policy_fields
from node.schema.json_fields import (
    Convert,
    Count,
    Doc,
    NullIfEmpty,
    OmitIfNone,
    Rounded,
    Schema,
    Seconds,
    Timestamp,
    Undocumented,
    from_fields,
    schema_name,
)
from thaiyyal.api.workflows.names import LIVE


def _percent(share: int) -> float:
    return share / 100 if share % 100 else share // 100


_Share = Annotated[int, Convert(_percent), Schema(minimum=0, maximum=100)]


@schema_name("ReleaseSide")
class ReleaseSide(Struct, frozen=True, kw_only=True):
    """The outcomes of the old or the new version during a release."""

    version: Count
    judged: Count
    bad: Count
    failed: Count
    dead_letters: Count
    terminated: Count
    slow: Count
    refused: Count
    under_way: Count
    earlier: Annotated[Count, Doc("How many of the evaluated executions are from before the release.")]
    interval: Annotated[
        tuple[Annotated[float, Rounded(6)], ...],
        Doc("The 95% Wilson interval of `bad` among `judged` and `under_way`, from 0 to 1."),
    ]


@schema_name("Release")
class ReleaseResponse(Struct, frozen=True, kw_only=True):
    """A canary release and its progress."""

    name: str
    label: str
    status: Literal["running", "held", "completed", "turned_back", "rolled_back", "expired", "gave_way"]
    steps: Annotated[
        tuple[_Share, ...], Doc("The new version's share of starts at each step of the release.")
    ]
    step: Annotated[Count, Doc("The current index in `steps`, starting at 0.")]
    share: _Share
    every_s: Seconds
    min: Count
    by_key: NullIfEmpty[str]
    started_at: Timestamp
    started_by: str
    reason: str
    next_at: Annotated[Timestamp | None, Doc("When the current step's duration ends.")]
    ended_at: NullIfEmpty[Timestamp]
    slow_after_s: Annotated[
        NullIfEmpty[float],
        Doc(
            "Executions with more active time than this (duration excluding declared waits) count as too "
            "slow. Null until an execution of the old version has completed."
        ),
    ]
    waits_for: str
    outcome: str
    old: ReleaseSide
    new: ReleaseSide


@schema_name("LabelMove")
class LabelMoveResponse(Struct, frozen=True, kw_only=True):
    """An entry in the label history."""

    number: Count
    label: str
    action: Annotated[
        str,
        Doc(
            "One of: register, apply, label, unlabel, release, grow, hold, resume, complete, rollback, "
            "turn_back, expire, give_way."
        ),
    ]
    from_version: NullIfEmpty[Count]
    to_version: NullIfEmpty[Count]
    share: _Share
    at: Timestamp
    by: Annotated[str, Doc("Who moved the label. Empty if the cluster did so automatically.")]
    reason: str


class LabelResponse(Struct, frozen=True, kw_only=True):
    """A label and its version."""

    name: str
    version: Count
    before: Count | None


class WorkflowLabels(Struct, frozen=True, kw_only=True):
    """A workflow's labels, their history, and its latest release."""

    id: str
    newest_version: Count
    labels: Annotated[
        list[LabelResponse],
        Doc(
            "During a canary release, `version` is the old version. `before` is the version that a rollback "
            "returns to."
        ),
    ]
    release: Annotated[
        ReleaseResponse | None, Doc("The running canary release, or else the most recent one.")
    ]
    moves: Annotated[list[LabelMoveResponse], Doc("The last 100 label changes, newest first.")]
    compatibility: OmitIfNone[Compatibility] = None


class VersionUse(Struct, frozen=True, kw_only=True):
    """The number of running executions of a version."""

    version: Count
    executions: Count


class NodeLabelUse(Struct, frozen=True, kw_only=True):
    """A set of node labels, and the versions that need it."""

    labels: dict[str, str]
    versions: Annotated[list[Count], Doc("The versions that require these node labels.")]
    executions: Count
    starts: Annotated[bool, Doc("Whether a workflow label points to one of the versions.")]
    nodes: Annotated[Count, Doc("Number of nodes that have these labels and accept work.")]
    region: Annotated[OmitIfNone[str], Doc("The region that the tasks require, if any.")] = None
    prefer: Undocumented[OmitIfNone[list[str]]] = None


class WorkflowUse(Struct, frozen=True, kw_only=True):
    """The versions and node labels that a workflow still uses."""

    versions: Annotated[list[VersionUse], Doc("Versions that have running executions.")]
    node_labels: Annotated[
        list[NodeLabelUse], Doc("The node labels that running executions and new starts require.")
    ]


def use_response(use: WorkflowNodeUsage) -> WorkflowUse:
    """Convert the leader's counts, with node labels in the form that a step's policy uses."""
    return WorkflowUse(
        versions=[
            VersionUse(version=version, executions=count) for version, count in sorted(use.executions.items())
        ],
        node_labels=[from_fields(NodeLabelUse, each, **to_policy_fields(each.labels)) for each in use.needed],
    )


def labels_response(view: LabelsView) -> WorkflowLabels:
    """Convert the leader's view. The `live` label comes first."""
    names = sorted(view.labels, key=lambda name: (name != LIVE, name))
    return WorkflowLabels(
        id=view.id,
        newest_version=view.newest,
        labels=[_label(name, view.labels[name], view.release) for name in names],
        release=None if view.release is None else _release(view.id, view.release),
        moves=[
            from_fields(LabelMoveResponse, move, move.mover, from_version=move.old, to_version=move.new)
            for move in reversed(view.moves)
        ],
        compatibility=view.compatibility,
    )


def _label(name: str, label: VersionLabel, view: ReleaseView | None) -> LabelResponse:
    is_moving = view is not None and view.release.label == name and not view.release.ended_at
    before = label.version if is_moving else label.before[-1] if label.before else None
    return LabelResponse(name=name, version=label.version, before=before)


def _release(id: str, view: ReleaseView) -> ReleaseResponse:
    release, terms = view.release, view.release.terms
    return from_fields(
        ReleaseResponse,
        view,
        release,
        terms,
        name=f"{id}@{release.new}",
        steps=terms.shares,
        min=terms.judged_min,
        started_at=release.began_at,
        started_by=release.by,
        next_at=release.since + terms.every_s if release.status == RUNNING else None,
        slow_after_s=release.slow_s,
        old=_side(release.old, view.old, view.earlier),
        new=_side(release.new, view.new, 0),
    )


def _side(version: int, tally: OutcomeTally, earlier: int) -> ReleaseSide:
    return from_fields(
        ReleaseSide, tally, version=version, earlier=earlier, interval=bad_rate_interval(tally)
    )
