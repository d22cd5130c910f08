"""Plans the wheels that the stored versions of a project's packages lack for the cluster's nodes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from cli.common import exits
from cli.integrations.missing_wheels import (
    add_missing_wheels,
    describe_failure,
    describe_result,
    find_incomplete,
)
from cli.integrations.project_wheels import IndexOptions
from cli.integrations.uv_project import read_project
from cli.project.dependencies import Dependencies
from cli.ui.text import abbreviate_list
from cli.workflows.folder_plan import ResourceItem
from node.features.integrations.sources.errors import SourceUnusable
from thaiyyal.api.integrations.packages import Package
from thaiyyal.client import ApiError, Client


async def plan_missing_wheels(
    client: Client,
    stored: Sequence[Package],
    folder: Path,
    dependencies: Dependencies | None,
    current: str,
    notes: list[str],
) -> list[ResourceItem]:
    """Return an item that completes the `stored` versions of one package, if any of them lacks wheels.

    `dependencies` are those of today's code in `folder`, or None for a bundled integration. A version that cannot be
    completed never stops the other items. It fails the command only if it is `current`, the one that the files use.
    """
    try:
        versions = await find_incomplete(client, stored)
    except ApiError as refusal:
        if refusal.status != 403:
            raise
        if pins := [each.pin for each in stored if any(node.state == "lacking" for node in each.nodes)]:
            text = "To add missing wheels, run this command with the permission code:deploy, through a voter"
            notes.append(f"warning: some nodes lack {abbreviate_list(pins)}. {text}")
        return []
    if not versions:
        return []

    async def send() -> list[str]:
        try:
            project = dependencies.project if dependencies and dependencies.file else read_project(folder)
        except (SourceUnusable, OSError) as error:
            raise exits.Stop(str(error), exits.NOT_OK) from None
        requirements = map(Requirement, dependencies.requirements if dependencies else ())
        declared = {canonicalize_name(each.name) for each in requirements} if dependencies else None
        lines = []
        for version, failure in zip(
            versions,
            await add_missing_wheels(client, versions, project, declared, IndexOptions()),
            strict=True,
        ):
            if failure and version.package.version == current:
                item.failures.append(
                    describe_failure(version, failure, "change the requirement and deploy again")
                )
            else:
                lines.append(describe_result(version, failure))
        return lines

    changes = [f"+ {each.package.version} for {each.machine.name}" for each in versions]
    item = ResourceItem("wheels", stored[0].name, str(folder), "changed", send, changes)
    return [item]
