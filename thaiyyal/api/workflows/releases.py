"""Which version of a workflow starts: `client.releases`.

held = await client.register_workflow(payload, workflow_id="order", hold=True)
await client.releases.release(f"order@{held.version}", steps=[5, 25, 100], every_s=900)
await client.releases.rollback("order", reason="wrong tax")

`if_version`: only while the label is where the caller saw it (`WorkflowLabels.seen_at`); else `conflict`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.executions.starts import Payload, parse_payload
from thaiyyal.api.workflows.names import LIVE, VersionPin, split_name
from thaiyyal.models import Compatibility, parse_compatibility, parse_dataclass


@dataclass(frozen=True, slots=True)
class Label:
    """During a release `version` is the old one. `before`: where a rollback leads."""

    name: str
    version: int
    before: int | None


@dataclass(frozen=True, slots=True)
class LabelMove:
    """Of a label. `share`: of `to_version`, in percent. `by` "": the cluster itself."""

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
    """The executions of one version in a release. `interval`: of its share of bad ones, from 0 to 1."""

    version: int
    judged: int
    bad: int
    failed: int
    dead_letters: int
    terminated: int
    slow: int
    refused: int
    under_way: int
    earlier: int
    interval: Sequence[float]


@dataclass(frozen=True, slots=True)
class Release:
    """`status`: running, held; completed, turned_back, rolled_back, expired, gave_way. Shares are in percent."""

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
    """`release`: under way, or the last. `moves`: newest first. `raw` is the object as the API sent it."""

    id: str
    newest_version: int
    labels: Mapping[str, Label]
    release: Release | None
    moves: tuple[LabelMove, ...]
    compatibility: Compatibility | None
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @property
    def running(self) -> Release | None:
        """The release, until it has ended."""
        return self.release if self.release is not None and self.release.ended_at is None else None

    def seen_at(self, label: str = LIVE) -> int:
        """For `if_version`."""
        if self.running is not None and self.running.label == label:
            return self.running.new.version
        return self.labels[label].version if label in self.labels else 0


@dataclass(frozen=True, slots=True)
class NodeLabels:
    """What versions ask of nodes. `starts`: a label points to one of them. `nodes`: those that take such work."""

    labels: Mapping[str, str]
    versions: Sequence[int]
    executions: int
    starts: bool
    nodes: int
    region: str = ""  # that they require


@dataclass(frozen=True, slots=True)
class VersionUsage:
    """`executions`: live ones by version."""

    executions: Mapping[int, int]
    node_labels: tuple[NodeLabels, ...]


class ReleaseCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def labels(self, workflow_id: str) -> WorkflowLabels:
        """With their moves, and the release."""
        return _parse_labels(await self._connection.call("GET", _path(workflow_id, "labels")))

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
        """Of `order@8`, or of what `order@staging` points to. `steps`: in percent; without, all starts move at once.
        `callers_break` without `force`."""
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

    async def hold(
        self, workflow_id: str, *, reason: str = "", if_version: int | None = None
    ) -> WorkflowLabels:
        """The release stays at its share; it still turns back by itself."""
        return await self._move("POST", _path(workflow_id, "release", "hold"), reason, if_version)

    async def go_on(
        self, workflow_id: str, *, reason: str = "", if_version: int | None = None, if_move: int | None = None
    ) -> WorkflowLabels:
        """A held release runs again; one that runs takes its next step. `if_move`: the newest that the caller saw."""
        return await self._move(
            "POST", _path(workflow_id, "release", "go-on"), reason, if_version, if_move=if_move
        )

    async def rollback(
        self, workflow_id: str, *, label: str = LIVE, reason: str = "", if_version: int | None = None
    ) -> WorkflowLabels:
        """To where the label was before; once more leads further back."""
        return await self._move("POST", _path(workflow_id, "rollback"), reason, if_version, label=label)

    async def set_label(
        self, name: str, label: str, *, reason: str = "", force: bool = False, if_version: int | None = None
    ) -> WorkflowLabels:
        """Point a label of one's own to `order@8`."""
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
        """Without `force`, `callers_break` while something starts by it."""
        params = {"reason": reason, "force": int(force), "if_version": if_version}
        query = {name: str(value) for name, value in params.items() if value}
        return _parse_labels(
            await self._connection.call("DELETE", _path(workflow_id, "labels", label), query=query)
        )

    async def use(self, workflow_id: str) -> VersionUsage:
        """Which versions, and which nodes, live executions still need."""
        response = await self._connection.call("GET", _path(workflow_id, "use"))
        executions = {each["version"]: each["executions"] for each in response["versions"]}
        return VersionUsage(
            executions, tuple(parse_dataclass(NodeLabels, each) for each in response["node_labels"])
        )

    async def compatibility(
        self,
        workflow_id: str,
        *,
        workflow: Payload | None = None,
        version: VersionPin = None,
        against: VersionPin = None,
    ) -> Compatibility:
        """What a payload, or a version, would mean to the callers in the place of `against`, which is `live`."""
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
        return _parse_labels(await self._connection.call(method, path, body=body))


class SyncReleases:
    """`SyncClient.releases`: the methods of `ReleaseCalls`, blocking."""

    def __init__(self, calls: ReleaseCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def labels(self, workflow_id: str) -> WorkflowLabels:
        """See ReleaseCalls.labels."""
        return cast(WorkflowLabels, self._wait(self._calls.labels(workflow_id)))

    def release(self, name: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.release."""
        return cast(WorkflowLabels, self._wait(self._calls.release(name, **options)))

    def hold(self, workflow_id: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.hold."""
        return cast(WorkflowLabels, self._wait(self._calls.hold(workflow_id, **options)))

    def go_on(self, workflow_id: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.go_on."""
        return cast(WorkflowLabels, self._wait(self._calls.go_on(workflow_id, **options)))

    def rollback(self, workflow_id: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.rollback."""
        return cast(WorkflowLabels, self._wait(self._calls.rollback(workflow_id, **options)))

    def set_label(self, name: str, label: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.set_label."""
        return cast(WorkflowLabels, self._wait(self._calls.set_label(name, label, **options)))

    def delete_label(self, workflow_id: str, label: str, **options: Any) -> WorkflowLabels:
        """See ReleaseCalls.delete_label."""
        return cast(WorkflowLabels, self._wait(self._calls.delete_label(workflow_id, label, **options)))

    def use(self, workflow_id: str) -> VersionUsage:
        """See ReleaseCalls.use."""
        return cast(VersionUsage, self._wait(self._calls.use(workflow_id)))

    def compatibility(self, workflow_id: str, **options: Any) -> Compatibility:
        """See ReleaseCalls.compatibility."""
        return cast(Compatibility, self._wait(self._calls.compatibility(workflow_id, **options)))


def _path(*parts: str) -> str:
    return "/v1/workflows/" + "/".join([quote(part, safe="") for part in parts])


def _parse_labels(response: Mapping[str, Any]) -> WorkflowLabels:
    release, found = response["release"], response.get("compatibility")
    return WorkflowLabels(
        response["id"],
        response["newest_version"],
        {each["name"]: parse_dataclass(Label, each) for each in response["labels"]},
        release
        and parse_dataclass(
            Release,
            release | {side: parse_dataclass(CanaryStatistics, release[side]) for side in ("old", "new")},
        ),
        tuple(parse_dataclass(LabelMove, each) for each in response["moves"]),
        found and parse_compatibility(found),
        response,
    )
