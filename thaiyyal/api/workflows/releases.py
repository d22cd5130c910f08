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

from thaiyyal._generated.workflows_releases import CanaryStatistics as CanaryStatistics
from thaiyyal._generated.workflows_releases import Label as Label
from thaiyyal._generated.workflows_releases import LabelMove as LabelMove
from thaiyyal._generated.workflows_releases import NodeLabels as NodeLabels
from thaiyyal._generated.workflows_releases import Release as Release
from thaiyyal._generated.workflows_releases import ReleaseRequests
from thaiyyal._generated.workflows_releases import RemovablePatch as RemovablePatch
from thaiyyal._generated.workflows_releases import VersionProblem as VersionProblem
from thaiyyal._generated.workflows_releases import VersionProblems as VersionProblems
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import computed, decode
from thaiyyal.api.executions.starts import Payload, parse_payload
from thaiyyal.api.workflows.names import LIVE, VersionPin, split_name
from thaiyyal.models import Compatibility, parse_compatibility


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
class VersionUsage:
    """The versions and node labels that are in use. `executions` counts live executions by version."""

    executions: Mapping[int, int] = field(
        metadata=computed(lambda item: {each["version"]: each["executions"] for each in item["versions"]})
    )
    node_labels: tuple[NodeLabels, ...]


class ReleaseCalls(ReleaseRequests):
    """The methods of `client.releases`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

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

    async def set_label(
        self, name: str, label: str, *, reason: str = "", force: bool = False, if_version: int | None = None
    ) -> WorkflowLabels:
        """Point a custom label to a version, such as `order@8`."""
        id, pin = split_name(name)
        return await self._move(
            "PUT", _path(id, "labels", label), reason, if_version, version=pin or LIVE, force=force
        )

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
