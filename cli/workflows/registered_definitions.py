"""Downloads the definitions of registered workflows, and retains them for the next plan of `dev`."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace

from cli.workflows.definition_files import payload_tree
from cli.workflows.workflow_tree import WorkflowTree
from thaiyyal.client import Client, Workflow
from thaiyyal.files import from_json


class RegisteredDefinitions:
    """Holds one definition for each workflow. It is reused only while the cluster lists the same hash for it."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[Workflow, WorkflowTree]] = {}

    async def get(self, client: Client, listed: Workflow) -> tuple[Workflow, WorkflowTree]:
        """Return a workflow from a fresh list with the fields that lists omit, and its definition."""
        if (known := self._known.get(listed.id)) and known[0].hash == listed.hash:
            return replace(listed, payload=known[0].payload, packages=known[0].packages), known[1]
        whole = await client.get_workflow(listed.id)
        known = self._known[listed.id] = whole, WorkflowTree(payload_tree(whole.payload))
        return known

    def add(self, version: Workflow, sent: WorkflowTree) -> None:
        """Remember the definition of a version that was just created, so that it need not be downloaded."""
        stored = sent.with_packages(dict(version.packages)) if version.packages else sent
        self._known[version.id] = replace(version, payload=from_json(stored.json)), stored

    def retain(self, ids: Container[str]) -> None:
        """Forget all other workflows."""
        self._known = {id: known for id, known in self._known.items() if id in ids}
