"""Ensures that every imported workflow loads. Packages are not available here, so their step types are stubbed."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from node.features.importers.converters.patcher import WorkflowPatcher
from node.features.importers.converters.report import ImportPrerequisite, ImportResult, NotImportable, Tree
from node.language.definition import LoadError
from node.language.loading import loader
from node.language.packages.descriptions import StepTypeDescription
from node.language.packages.steps import step_type_of
from node.language.plan import compile_plan
from node.language.steps.registry import V1_STEP_TYPES

CODE_FIELDS: Final = {"jq.run": "program", "jsonata.run": "expression", "javascript.run": "code"}
_OTHER_CODE: Final = ("sql", "command")
_STEP_FIELD_PATH: Final = re.compile(r"nodes\[(\d+)\]\.((?:data|policy)\b.*)", re.DOTALL)
_ROUNDS_MAX: Final = 5
"""Several passes may be needed, because the loader reports a limited number of problems at once."""


def ensure_loadable(imported: ImportResult) -> None:
    """Replace each step whose fields the loader rejects with a placeholder.

    Raises `NotImportable` for any other load error.
    """
    for workflow_id, tree in imported.workflows.items():
        for rounds_left in range(_ROUNDS_MAX, -1, -1):
            try:
                _load(tree)
                break
            except LoadError as error:
                refused = {
                    int(found[1]): f"{found[2]}: {each.message}"
                    for each in error.problems
                    if (found := _STEP_FIELD_PATH.fullmatch(each.path))
                }
                if not refused or not rounds_left:
                    raise NotImportable(f"it would produce an invalid workflow: {error.text[:500]}") from None
            patcher = WorkflowPatcher(imported, workflow_id)
            for index, why in refused.items():
                patcher.fail_instead(
                    tree["nodes"][index], f"The converted step would be invalid ({why[:300]})."
                )
            patcher.close()


def add_required_packages(imported: ImportResult) -> None:
    """List the packages that the steps use as prerequisites, unless the importer already has."""
    named = {
        each.name.removeprefix("thaiyyal-").replace("-", "_")
        for each in imported.to_make
        if each.kind == "package"
    }
    types = {name for tree in imported.workflows.values() for name, _ in _package_steps(tree)}
    for package in sorted({each.partition(".")[0] for each in types} - named):
        steps = ", ".join(sorted(each for each in types if each.startswith(f"{package}.")))
        imported.to_make.append(ImportPrerequisite("package", f"thaiyyal-{package}", f"It has {steps}."))


def _package_steps(tree: Tree) -> Iterator[tuple[str, Any]]:
    for step in tree["nodes"]:
        data = step["data"]
        name, fields = (
            (data.get("step"), data.get("args")) if step["type"] == "task" else (step["type"], data)
        )
        if isinstance(name, str) and "." in name:
            yield name, fields


def _load(tree: Tree) -> None:
    stub_types = {}
    for name in {name for name, _ in _package_steps(tree)}:
        fields = [CODE_FIELDS[name]] if name in CODE_FIELDS else _OTHER_CODE
        schema = {"properties": {field: {"x-code": True} for field in fields}, "additionalProperties": True}
        stub_types[name] = step_type_of("", name, StepTypeDescription(schema=schema, inputs="all"))
    text = json.dumps(tree, ensure_ascii=False, separators=(",", ":"))
    compile_plan(loader.load(text, registry={**V1_STEP_TYPES, **stub_types}))
