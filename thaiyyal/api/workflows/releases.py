"""`client.releases`: version labels, canary releases and rollbacks.

    staged = await client.register_workflow(payload, workflow_id="order", stage=True)
    await client.releases.release(f"order@{staged.version}", steps=[5, 25, 100], every_s=900)
    await client.releases.rollback("order", reason="wrong tax")

Pass `if_version` from `WorkflowLabels.seen_at` to make a call fail with `conflict` if the label has moved since you
read it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import computed, decode, json_key
from thaiyyal.api.executions.starts import Payload, parse_payload
from thaiyyal.api.workflows.names import LIVE, VersionPin, split_name
from thaiyyal.models import Compatibility, parse_compatibility


@dataclass(frozen=True, slots=True)
class Label:
    """A version label. During a release, `version` is the old version. `before` is the rollback target."""

    name: str
    version: int
    before: int | None


@dataclass(frozen=True, slots=True)
class LabelMove:
    """A change of a label.

    `share` is the percentage of starts that go to `to_version`. `by` is empty if the cluster made the change
    automatically.
    """

    number: int
    label: str
    action: str
    from_version: int | None
    to_version: int | None
    share: float
    at: str
    by: str
    reason: str


@dataclass(frozen=True, slots=True)
class CanaryStatistics:
    """The execution counts of one version in a canary release.

    `interval` is the confidence interval for its fraction of bad executions, from 0 to 1.
    """

    version: int
    analyzed: int = field(metadata=json_key("judged"))
    bad: int
    failed: int
    dead_letters: int
    terminated: int
    slow: int
    refused: int
    running: int = field(metadata=json_key("under_way"))
    earlier: int
    interval: Sequence[float]


@dataclass(frozen=True, slots=True)
class Release:
    """A canary release. Shares are percentages.

    While it is active, `status` is `running` or `held` (paused). Afterwards, it is `completed`, `turned_back`,
    `rolled_back`, `expired` or `gave_way`.
    """

    name: str
    label: str
    status: str
    steps: Sequence[float]
    step: int
    share: float
    every_s: float
    min: int
    by_key: str | None
    started_at: str
    started_by: str
    reason: str
    next_at: str | None
    ended_at: str | None
    slow_after_s: float | None
    waits_for: str
    outcome: str
    old: CanaryStatistics
    new: CanaryStatistics


@dataclass(frozen=True, slots=True)
class WorkflowLabels:
    """A workflow's labels, its current or last `release`, and its label `moves`, newest first.

    `raw` is the object as the API sent it.
    """

    id: str
    newest_version: int
    labels: Mapping[str, Label] = field(
        metadata=computed(lambda item: {each["name"]: each for each in item["labels"]})
    )
    release: Release | None
    moves: tuple[LabelMove, ...]
    compatibility: Compatibility | None
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @property
    def running(self) -> Release | None:
        """The active release, if there is one."""
        return self.release if self.release is not None and self.release.ended_at is None else None

    def seen_at(self, label: str = LIVE) -> int:
        """Return the value to pass as `if_version` for this label."""
        if self.running is not None and self.running.label == label:
            return self.running.new.version
        return self.labels[label].version if label in self.labels else 0


@dataclass(frozen=True, slots=True)
class NodeLabels:
    """A set of node labels that some versions require.

    `starts` means that a version label points to one of these versions. `nodes` counts the nodes that can run such
    work.
    """

    labels: Mapping[str, str]
    versions: Sequence[int]
    executions: int
    starts: bool
    nodes: int
    region: str = ""  # the required region


@dataclass(frozen=True, slots=True)
class VersionUsage:
    """The versions and node labels that are in use. `executions` counts live executions by version."""

    executions: Mapping[int, int] = field(
        metadata=computed(lambda item: {each["version"]: each["executions"] for each in item["versions"]})
    )
    node_labels: tuple[NodeLabels, ...]


@dataclass(frozen=True, slots=True)
class VersionProblem:
    """A stored version and the first problem in its definition."""

    workflow_id: str
    version: int
    path: str
    message: str


@dataclass(frozen=True, slots=True)
class VersionProblems:
    """The first 100 of `total` problems. `unchecked` counts the versions that need another call."""

    versions: Sequence[VersionProblem]
    total: int
    unchecked: int


class ReleaseCalls:
    """The methods of `client.releases`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def labels(self, workflow_id: str) -> WorkflowLabels:
        """Return a workflow's labels, with their history and the current or last release."""
        return decode(WorkflowLabels, await self._connection.call("GET", _path(workflow_id, "labels")))

    async def release(
        self,
        name: str,
        *,
        version: VersionPin = None,
        label: str = LIVE,
        steps: Sequence[float] = (),
        every_s: float | None = None,
        min: int | None = None,
        by_key: str | None = None,
        reason: str = "",
        force: bool = False,
        if_version: int | None = None,
    ) -> WorkflowLabels:
        """Release a version (`order@8`), or the version that a label points to (`order@staging`).

        `steps` lists the canary percentages. Without it, all starts switch at once. Unless you pass `force`, an
        incompatible version fails with `callers_break`.
        """
        id, pin = split_name(name, version)
        options = {"steps": list(steps), "every_s": every_s, "min": min, "by_key": by_key}
        return await self._move(
            "POST",
            _path(id, "release"),
            reason,
            if_version,
            version=pin or LIVE,
            label=label,
            force=force,
            **options,
        )

    async def pause(
        self, workflow_id: str, *, reason: str = "", if_version: int | None = None
    ) -> WorkflowLabels:
        """Pause a release at its current share. It can still be rolled back automatically."""
        return await self._move("POST", _path(workflow_id, "release", "hold"), reason, if_version)

    async def resume(
        self, workflow_id: str, *, reason: str = "", if_version: int | None = None, if_move: int | None = None
    ) -> WorkflowLabels:
        """Resume a paused release, or advance a running one to its next step.

        `if_move` makes the call conditional on the number of the newest move that you have seen.
        """
        return await self._move(
            "POST", _path(workflow_id, "release", "go-on"), reason, if_version, if_move=if_move
        )

    async def rollback(
        self, workflow_id: str, *, label: str = LIVE, reason: str = "", if_version: int | None = None
    ) -> WorkflowLabels:
        """Move a label back to its previous version. Each further call goes back once more."""
        return await self._move("POST", _path(workflow_id, "rollback"), reason, if_version, label=label)

    async def set_label(
        self, name: str, label: str, *, reason: str = "", force: bool = False, if_version: int | None = None
    ) -> WorkflowLabels:
        """Point a custom label to a version, such as `order@8`."""
        id, pin = split_name(name)
        return await self._move(
            "PUT", _path(id, "labels", label), reason, if_version, version=pin or LIVE, force=force
        )

    async def delete_label(
        self,
        workflow_id: str,
        label: str,
        *,
        reason: str = "",
        force: bool = False,
        if_version: int | None = None,
    ) -> WorkflowLabels:
        """Delete a label. Without `force`, this fails with `callers_break` while a caller uses it."""
        params = {"reason": reason, "force": int(force), "if_version": if_version}
        query = {name: str(value) for name, value in params.items() if value}
        return decode(
            WorkflowLabels,
            await self._connection.call("DELETE", _path(workflow_id, "labels", label), query=query),
        )

    async def usage(self, workflow_id: str) -> VersionUsage:
        """Return the versions and the node labels that live executions still need."""
        response = await self._connection.call("GET", _path(workflow_id, "use"))
        return decode(VersionUsage, response)

    async def problems(self) -> VersionProblems:
        """Return the stored versions that still run, but would be refused as new definitions."""
        return decode(VersionProblems, await self._connection.call("GET", "/v1/workflows:problems"))

    async def compatibility(
        self,
        workflow_id: str,
        *,
        workflow: Payload | None = None,
        version: VersionPin = None,
        against: VersionPin = None,
    ) -> Compatibility:
        """Report how callers would be affected if a definition or version replaced `against` (default `live`)."""
        body = {"version": version or LIVE} if workflow is None else {"workflow": parse_payload(workflow)}
        path = _path(workflow_id, "compatibility")
        return parse_compatibility(
            await self._connection.call("POST", path, body={**body, "against": against})
        )

    async def _move(
        self, method: str, path: str, reason: str, if_version: int | None, **more: Any
    ) -> WorkflowLabels:
        params = {"reason": reason, "if_version": if_version, **more}
        body = {name: value for name, value in params.items() if value is not None}
        return decode(WorkflowLabels, await self._connection.call(method, path, body=body))


def _path(*parts: str) -> str:
    return "/v1/workflows/" + "/".join([quote(part, safe="") for part in parts])
