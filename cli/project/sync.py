"""Applies a project to its development node, whenever `dev` notices a change."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from itertools import batched, groupby
from typing import Final

from cli.common import exits
from cli.project.files import ProjectFiles, read_with_relative_paths
from cli.project.layout import Project
from cli.project.plan import plan_project
from cli.ui.text import one_line
from cli.workflows.folder_apply import PlanApplier
from cli.workflows.folder_plan import FolderSyncOptions, PlanItem, ResourceItem, describe_missing_secret
from cli.workflows.registered_definitions import RegisteredDefinitions
from node.language.versions.calls import find_sub_workflow_calls
from thaiyyal.client import ApiError, Client

registrations_max: Final = 32
"""The most workflows that are registered at the same time."""
CODE_NOT_DEPLOYED: Final = "No edit to any Python file is deployed until the error in the code is fixed."


class ProblemLine(str):
    """A line about a problem that still exists. Every sync returns it again, until it is fixed."""

    __slots__ = ()


async def sync_project(
    client: Client, project: Project, registered: RegisteredDefinitions | None = None
) -> list[str]:
    """Apply everything that is valid, and return the lines to print: first the changes, and then the problems.

    The last good version of an invalid file stays in effect. Nothing is deleted, except old versions of the steps.
    Pass the same `registered` each time, so that unchanged definitions are not downloaded again.
    Raises `ClientError` if the node cannot be used.
    """
    return await sync_files(client, await asyncio.to_thread(read_with_relative_paths, project), registered)


async def sync_files(
    client: Client, files: ProjectFiles, registered: RegisteredDefinitions | None = None
) -> list[str]:
    """Apply files that have been read, as `sync_project` does."""
    options = FolderSyncOptions(
        hold=False,
        prune=False,
        is_dev=True,
        project=files.config.identity,
        takes_ownership=True,
        registered=registered,
    )
    plan = await plan_project(client, files, options)
    changes: list[str] = []
    problems = files.problems
    applier = PlanApplier(client, options, reason="", report=changes.append)
    for item in plan.items:
        if obstacles := _obstacles(item):
            problems += obstacles
            applier.blocked.add(item.title)

    async def apply(item: PlanItem) -> list[str]:
        try:
            if item.title not in applier.blocked:
                await applier.apply_item(item)
        except (ApiError, exits.Stop) as error:
            applier.blocked.add(item.title)
            return [error.detail if isinstance(error, ApiError) else f"{item.title}: {error.message}"]
        return []

    for batch in _concurrent_batches(plan.actions()):
        first = len(changes)
        for result in await asyncio.gather(*map(apply, batch), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            problems += result
        if len(batch) > 1:  # The responses can arrive in any order.
            changes[first:] = sorted(changes[first:], key=lambda line: line.partition("@")[0])
    await applier.record_owner(plan)
    problems += applier.failures
    problems += [CODE_NOT_DEPLOYED] if files.has_invalid_steps and files.is_project else []
    problems += [describe_missing_secret(*each) for each in plan.missing_secrets.items()]
    return [*changes, *(ProblemLine(one_line(each)) for each in problems)]


def _concurrent_batches(items: Iterable[PlanItem]) -> Iterator[tuple[PlanItem, ...]]:
    """Group consecutive registrations that cannot depend on each other, so that they share the node's disk writes."""

    def is_independent(item: PlanItem) -> bool:
        if isinstance(item, ResourceItem) or item.file is None:
            return False
        return not item.file.definition.derive(find_sub_workflow_calls)

    for are_independent, group in groupby(items, is_independent):
        yield from batched(group, registrations_max if are_independent else 1, strict=False)


def _obstacles(item: PlanItem) -> list[str]:
    """Return why an item is not applied. Breaking a caller is allowed, because files are saved one at a time."""
    if isinstance(item, ResourceItem):
        location, reasons, needs_force = item.location, item.obstacles, item.needs_force
    elif item.file is not None:
        location, needs_force = (
            str(item.file.path),
            item.needs_force if item.state == "changed_by_hand" else [],
        )
        reasons = item.obstacles or ([item.detail] if item.differs and item.action == "none" else [])
    else:
        return []
    forced = [f"{text}. To apply the file anyway: thaiyyal-node apply --force" for text in needs_force]
    return [f"{location}: not applied: {text}" for text in (*reasons, *forced)]
