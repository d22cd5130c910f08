"""Turns the workflow functions of packages into workflow files, which are planned and validated like JSON ones."""

from __future__ import annotations

import json
from collections.abc import Sequence

from cli.common.node_labels import with_node_labels
from cli.project.python_files import StepsInvalid
from cli.project.steps_package import CodePackage, describe
from cli.workflows.definition_files import normalized_tree
from cli.workflows.folder_files import WorkflowFile, WorkflowFolder
from cli.workflows.workflow_tree import WorkflowTree
from node.language.loading.source import WorkflowSource


def add_code_workflows(folder: WorkflowFolder, packages: Sequence[CodePackage], on: dict[str, str]) -> None:
    """Import the packages, and add their workflows to `folder` with the node labels `on`. Raises `StepsInvalid`.

    A workflow that several packages import belongs to the package of the file that declares it.
    """
    owners = {each.location: each for each in packages}
    for code in packages:
        described = describe(code, "0")
        if not described.workflows and code.location.suffix == ".py":
            raise StepsInvalid(
                f"{code.location}: this file declares no workflow; add a function with @workflow"
            )
        for id, workflow in described.workflows.items():
            locations = (node["location"].rpartition(":") for node in workflow.definition["nodes"])
            places = tuple((code.root / name, int(line)) for name, _, line in locations)
            path, line = places[0]
            if owners.get(path, code) is not code:
                continue
            if (other := folder.files.get(id)) is not None and other.path != path:
                folder.problems.append(
                    f"{path}:{line}: {other.path} also declares the workflow {id}; rename one"
                )
                folder.invalid.add(id)
                continue
            text = json.dumps(workflow.definition)
            tree = normalized_tree(str(path), with_node_labels(text, on) if on else text)
            source, own = WorkflowSource(text, text, workflow.definition), frozenset(described.runnable)
            folder.files[id] = WorkflowFile(
                path, source, WorkflowTree(tree), {}, b"", code.package, own, places=places
            )
