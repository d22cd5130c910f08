"""Plans the packages that a project needs, and validates its workflows as if they were already installed."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from cli.integrations.package_upload import add_integration
from cli.project import steps_package
from cli.project.files import ProjectFiles
from cli.project.steps_package import ProjectSteps, StepsInvalid
from cli.ui.output import abbreviate_list
from cli.workflows.diff_and_merge import with_packages
from cli.workflows.folder_files import WorkflowFile
from cli.workflows.folder_plan import ResourceItem, WorkflowValidator, describe_problem
from node.coordinator.interface.resources import KINDS
from node.coordinator.payload_validation import CheckReport, check_payload
from node.coordinator.state.resources.packages import Kind
from node.features.integrations.sources import bundled
from node.language.packages.descriptions import PackageDescription, StepTypeDescription
from node.language.packages.pins import custom_step_types_in, versions_of
from node.language.versions.difference import Tree
from node.language.versions.layout import as_json
from thaiyyal.api.integrations.packages import Package
from thaiyyal.client import ApiError, Client

_LOADED: Final = "loaded-modules"
"""The name of a placeholder package for the step types that the node loads with `--load`."""


class ProjectPackages(WorkflowValidator):
    """The cluster's packages, together with those that the plan adds.

    `items` are the plan's integrations and steps, and `cleanup` deletes old versions of the steps.
    """

    def __init__(self, client: Client, files: ProjectFiles) -> None:
        super().__init__(client)
        self.items: list[ResourceItem] = []
        self.cleanup: list[ResourceItem] = []
        self._files = files
        self._own_name = steps_package.package_name(files.config.name)
        self._own_version = ""
        self._stored: Sequence[Package] = ()
        self._planned: dict[str, PackageDescription] = {}  # by the title of the item that adds it
        self._descriptions: dict[str, PackageDescription] = {}  # a cache for stored packages, by pin

    async def plan(self) -> None:
        """Plan the packages, and pin the current version of the steps in the project's workflows."""
        files = self._files
        used: dict[Kind, set[str]] = {
            "steps": {name for file in files.workflows.files.values() for name in _step_types(file)},
            "connections": {each.type for each in files.config.connections.values()} - {"http"},
            "triggers": {
                subscription.type
                for file in files.schedules.values()
                if (subscription := file.content.definition.subscription)
            },
        }
        if files.steps or files.config.integrations or any(used.values()):
            self._stored = await self.client.packages.list()
        steps = await self._plan_steps(files.steps) if files.steps and files.config.name else []
        self._plan_integrations(used)
        self.items += steps
        for id, file in files.workflows.files.items():
            if (files.has_invalid_steps or not files.config.name) and not all(
                self._provider("steps", name) for name in _step_types(file)
            ):
                files.workflows.invalid.add(id)  # The real error is already reported.
            elif not self._own_version and not files.has_invalid_steps:
                self._reject_deleted_steps(id, file)
            files.workflows.files[id] = self._with_own_version(file)

    def titles_for(self, kind: Kind, names: Collection[str]) -> set[str]:
        """Return the titles of the planned items that provide any of these steps, connection types or triggers."""
        return {
            title for title, each in self._planned.items() if not getattr(each, kind).keys().isdisjoint(names)
        }

    async def description_for(self, kind: Kind, name: str) -> PackageDescription | None:
        """Return the package that will provide a step type, connection type or trigger."""
        found = self._provider(kind, name)
        return await self._describe(found) if isinstance(found, Package) else found

    def is_own(self, package: PackageDescription) -> bool:
        """Return whether the package holds the project's steps."""
        return package.name == self._own_name

    async def with_packages(self, tree: Tree) -> Tree:
        if (report := await self._check_locally(tree)) is None:
            return await super().with_packages(tree)
        versions = versions_of(report.plan.definition.packages) if report.plan is not None else {}
        versions.pop(_LOADED, None)
        return with_packages(tree, versions) if versions else tree

    async def problems(self, file: WorkflowFile) -> list[str]:
        if (report := await self._check_locally(file.tree)) is None:
            return await super().problems(file)
        return [
            describe_problem(file.path, file.source, each.path or "workflow", each.message)
            for each in report.problems
        ]

    def _provider(self, kind: Kind, name: str) -> Package | PackageDescription | None:
        """Return the newest package that has this name. Other versions of the project's steps do not count."""
        stored = (
            each
            for each in self._stored
            if each.name != self._own_name
            or self._files.has_invalid_steps
            or self._own_version == each.version
        )
        packages: list[Package | PackageDescription] = [*self._planned.values(), *stored]
        return next((each for each in packages if name in getattr(each, kind)), None)

    async def _describe(self, package: Package) -> PackageDescription:
        if package.pin not in self._descriptions:
            described = (await self.client.packages.get(package.pin)).described
            self._descriptions[package.pin] = msgspec.convert(described, PackageDescription)
        return self._descriptions[package.pin]

    # --- Python steps

    async def _plan_steps(self, steps: ProjectSteps) -> list[ResourceItem]:
        stored = [each for each in self._stored if each.name == steps.package]
        item = ResourceItem("steps", steps.package, str(self._files.project.steps))
        if current := await self._reusable_version(steps, stored):
            self._own_version = current.version
            return [item]
        try:
            described = await asyncio.to_thread(steps_package.describe, steps, steps.next_version(stored))
            self._check_names(described, item.location)
        except StepsInvalid as error:
            self._files.other_problems += error.args
            self._files.has_invalid_steps = True
            return []
        names = {name for kind in KINDS for name in getattr(described, kind)}
        if not names:
            return []
        before = {name for kind in KINDS for each in stored[:1] for name in getattr(each, kind)}
        item.state, item.send = (
            "changed" if stored else "new",
            partial(self._upload, steps, described.version),
        )
        item.changes = [f"+ {name}" for name in sorted(names - before)]
        item.changes += [f"- {name}" for name in sorted(before - names)]
        item.changes += [f"includes the file {path}" for path in steps.files if not path.endswith(".py")]
        self._own_version, self._planned[item.title] = described.version, described
        tenant = (await self.client.access.whoami())["tenant"]
        if surplus := await steps_package.surplus_versions(self.client, stored, tenant):
            changes = [f"- {pin}, with the old workflow versions that use it" for pin in surplus]
            send = partial(self._delete, surplus)
            self.cleanup.append(
                ResourceItem("old steps", steps.package, item.location, "surplus", send, changes)
            )
        return [item]

    async def _reusable_version(self, steps: ProjectSteps, stored: Sequence[Package]) -> Package | None:
        """Return the stored version with this content, if it is the newest or the live workflows still pin it.

        An inline workflow gets the newest version, so other old content is added again under a new number.
        """
        same = [each for each in stored if steps.is_content_of(each)]
        if not same or same[0] is stored[0]:
            return next(iter(same), None)
        pinned = set()
        for id, file in self._files.workflows.files.items():
            if file.signed:  # A signed file cannot be given a pin, so it always gets the newest version.
                return None
            try:
                pinned.add((await self.client.get_workflow(id)).packages.get(steps.package))
            except ApiError as refusal:
                if refusal.status != 404:
                    raise
        return next((each for each in same if pinned - {None} == {each.version}), None)

    def _check_names(self, described: PackageDescription, location: str) -> None:
        for other in self._stored:
            taken = [
                name for kind in KINDS for name in getattr(described, kind) if name in getattr(other, kind)
            ]
            if taken and other.name != described.name:
                advice = "rename it in this project"
                if other.name.startswith("project-"):
                    setting = f'name = "{other.name.removeprefix("project-")}"'
                    advice += f", or, if this is that project, set {setting} in {self._files.config.file}"
                raise StepsInvalid(
                    f"{location}: the name {taken[0]} belongs to the package {other.name}; {advice}"
                )

    def _reject_deleted_steps(self, id: str, file: WorkflowFile) -> None:
        """Report the uses of old steps in a project that has none left, and so has no version to pin."""
        workflows, nodes = self._files.workflows, file.tree.get("nodes")
        old = {name for each in self._stored if each.name == self._own_name for name in each.steps}
        for index, node in enumerate(nodes if isinstance(nodes, list) else ()):
            for name in sorted(custom_step_types_in({"nodes": [node]}) & old):
                text = f"no file in steps/ declares {name} any more; restore the file, or remove this step"
                workflows.problems.append(
                    describe_problem(file.path, file.source, f"nodes[{index}].type", text)
                )
                workflows.invalid.add(id)

    def _with_own_version(self, file: WorkflowFile) -> WorkflowFile:
        """Pin the project's steps. The cluster would otherwise fall back to an old version for a deleted step."""
        packages: list[Package | PackageDescription] = [*self._stored, *self._planned.values()]
        own = [each for each in packages if each.name == self._own_name]
        declared = file.tree.get("packages", {})
        is_used = any(name in each.steps for name in _step_types(file) for each in own)
        if file.signed or not self._own_version or not is_used or not isinstance(declared, dict):
            return file
        return replace(file, tree=with_packages(file.tree, declared | {self._own_name: self._own_version}))

    async def _upload(self, steps: ProjectSteps, version: str) -> list[str]:
        return _added_lines("steps", await steps_package.upload(self.client, steps, version))

    async def _delete(self, pins: Sequence[str]) -> list[str]:
        deleted = await steps_package.delete_unused(self.client, pins)
        return [f"steps {pin} are deleted, with the old workflow versions that used them" for pin in deleted]

    # --- integrations

    def _plan_integrations(self, used: dict[Kind, set[str]]) -> None:
        """Add the declared and used integrations that the cluster lacks. An installed version is never upgraded."""
        config, installed = self._files.config, {each.name for each in self._stored}
        needed: dict[str, bool] = {}  # whether each bundled integration must be added
        for name in config.integrations:
            if found := bundled.integrations().get(name) or bundled.for_package(name):
                needed[found.name] = found.package not in installed
            elif name not in installed:
                similar = bundled.closest(name)
                hint = f"did you mean {similar.name}?" if similar else "see: thaiyyal-node integrations list"
                config.reject(
                    ("integrations",), f"{name} is neither bundled nor installed on the cluster; {hint}"
                )
        lookups = (bundled.for_step_type, bundled.for_connection_type, bundled.for_trigger)
        for kind, lookup in zip(KINDS, lookups, strict=True):
            for name in used[kind]:
                if self._provider(kind, name) is None and (found := lookup(name)):
                    needed[found.name] = True
        for name, is_missing in sorted(needed.items()):
            item = ResourceItem("integration", name, config.location("integrations"))
            self.items.append(item)
            if is_missing:
                found = bundled.integrations()[name]
                item.state, item.changes, item.send = "new", [f"+ {found.pin}"], partial(self._add, name)
                self._planned[item.title] = found.description

    async def _add(self, name: str) -> list[str]:
        return _added_lines("integration", await add_integration(self.client, name))

    # --- validation

    async def _check_locally(self, tree: Tree) -> CheckReport | None:
        """Validate a workflow that needs a planned package, which the cluster cannot do yet. Otherwise return None."""
        used = custom_step_types_in(tree)
        providers = {name: self._provider("steps", name) for name in sorted(used)}
        if not self._planned or all(isinstance(each, Package) for each in providers.values()):
            return None
        packages = list(self._planned.values())
        names = {each.name for each in providers.values() if each is not None}
        if isinstance(declared := tree.get("packages"), dict):
            names.update(declared)
        if any(self.is_own(each) for each in packages):
            names.discard(self._own_name)
        packages += [await self._describe(each) for each in self._stored if each.name in names]
        loaded = [name for name, each in providers.items() if each is None and await self._is_loaded(name)]
        if loaded and not self.titles_for("steps", used):
            return None
        anything = StepTypeDescription(schema={"additionalProperties": True}, inputs="all")
        packages.append(PackageDescription(name=_LOADED, version="0", steps=dict.fromkeys(loaded, anything)))
        return await asyncio.to_thread(
            check_payload, as_json(tree), packages={each.pin: each for each in packages}
        )

    async def _is_loaded(self, step_type: str) -> bool:
        """Return whether the node has a step type from a module, by validating a workflow with only that step."""
        if any(step_type in each.steps for each in self._stored):
            return False
        report = await self.client.validate({"nodes": [{"id": "step", "type": step_type, "data": {}}]})
        return all(each["code"] != "unknown_step_type" for each in report["problems"])


def _step_types(file: WorkflowFile) -> set[str]:
    return custom_step_types_in(file.tree)


def _added_lines(kind: str, package: Package) -> list[str]:
    ready = sum(each.state == "ready" for each in package.nodes)
    lines = [f"{kind} {package.pin}: added on {ready} of {len(package.nodes)} nodes"]
    if down := [each.node for each in package.nodes if each.state == "down"]:
        lines.append(f"nodes that are down get it when they return: {abbreviate_list(down)}")
    return lines + [f"warning: {node} lacks it: {reason}" for node, reason in package.lacking.items()]
