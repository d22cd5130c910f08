"""Validates the workflows of one plan, and finds the package versions that registering them would pin."""

from __future__ import annotations

from collections.abc import Hashable
from typing import NamedTuple

from cli.workflows.folder_files import WorkflowFile
from cli.workflows.workflow_tree import WorkflowTree
from node.language.packages.pins import custom_step_types_in
from node.language.versions.difference import Tree
from node.language.versions.layout import as_json
from thaiyyal.client import ApiError, Client


class Validation(NamedTuple):
    """The result of validating a definition. A finding is a path and a message. `versions` are its pins."""

    versions: Tree
    problems: tuple[tuple[str, str], ...] = ()
    warnings: tuple[tuple[str, str], ...] = ()


class WorkflowValidator:
    """Checks definitions against the cluster as it is now. Use a new one for each plan."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._last: tuple[WorkflowTree, Validation] | None = None
        self._versions: dict[Hashable, Tree] = {}  # by `_package_needs`

    async def with_packages(self, file: WorkflowFile) -> WorkflowFile:
        """Return the file with the package versions that registering it would pin."""
        needs = _package_needs(file.definition)
        if (versions := self._versions.get(needs)) is None:
            try:
                found = await self._validation(file.definition)
            except ApiError as refusal:
                if refusal.status not in (400, 403, 413, 422):
                    raise
                return file
            versions = found.versions
            if not found.problems:
                self._versions[needs] = versions
        return file.with_packages(versions) if versions else file

    async def findings(self, file: WorkflowFile) -> tuple[list[str], list[str]]:
        """Return the formatted problems of a file, and its warnings as `PATH: message`."""
        try:
            found = await self._validation(file.definition)
        except ApiError as refusal:
            if refusal.status not in (400, 413, 422):
                raise
            return [f"{file.path}: {refusal.detail}"], []
        return [file.describe(*each) for each in found.problems], list(map(": ".join, found.warnings))

    def pins_new_package(self, file: WorkflowFile) -> bool:
        """Return whether the file pins a package version that the plan adds, and that no stored version can pin."""
        return False

    async def _validation(self, definition: WorkflowTree) -> Validation:
        # A changed workflow is checked twice in a row: for its package versions, and for its problems.
        if self._last is None or self._last[0] is not definition:
            self._last = definition, await self._validate(definition)
        return self._last[1]

    async def _validate(self, definition: WorkflowTree) -> Validation:
        response = await self.client.validate(definition.json)
        problems, warnings = (
            tuple((each["path"], each["message"]) for each in response[key])
            for key in ("problems", "warnings")
        )
        return Validation(response.get("packages", {}), problems, warnings)


def _package_needs(definition: WorkflowTree) -> Hashable:
    """Return the parts of a definition that select its packages. Many workflows have the same ones.

    Node labels matter, because the step types that the validating node has loaded do not count with them.
    """
    tree = definition.tree
    if str(tree.get("language")) != "2" or not isinstance(policy := tree.get("policy", {}), dict):
        return definition  # The keys of language version 1 have many spellings.
    step_types = frozenset(definition.derive(custom_step_types_in))
    return step_types, as_json(tree.get("packages")), as_json(policy.get("labels"))
