"""Describes the package steps and Python steps of a node for the editor's subprocesses."""

from __future__ import annotations

import asyncio
import re
from typing import Final

from node.api.call import Call
from node.language.packages.descriptions import PackageDescription, Schema, WorkflowDescription
from node.language.packages.step_data import code_fields

_NAME: Final = re.compile(rb':\s{0,100}"([a-z][a-z0-9_.-]{0,127})"')


async def packages_for(call: Call, workflow: bytes) -> list[PackageDescription]:
    """Return all packages, each reduced to the steps whose names appear in the workflow's text.

    The text is only scanned, because it is not parsed in the node's process.
    """
    installed = await call.node.catalog.current()
    words = (
        await asyncio.to_thread(lambda: {each[1] for each in _NAME.finditer(workflow)})
        if installed
        else set()
    )
    return [
        PackageDescription(
            name=package.name,
            version=package.version,
            steps={name: each for name, each in package.steps.items() if name.encode() in words},
            workflows=dict.fromkeys(package.workflows, WorkflowDescription()),
        )
        for package in installed.values()
    ]


class PythonStepInfo:
    """Caches facts about the node's Python steps, which are loaded once at startup."""

    def __init__(self) -> None:
        self._effects: dict[str, str] | None = None
        self._with_code: dict[str, Schema] | None = None

    def with_code(self, call: Call) -> dict[str, Schema]:
        if self._with_code is None:
            self._with_code = {
                each["name"]: each["schema"]
                for each in call.node.step_types()
                if code_fields(each.get("schema", {}))
            }
        return self._with_code

    def effects(self, call: Call) -> dict[str, str]:
        if self._effects is None:
            self._effects = {
                each["name"]: each["effect"] for each in call.node.step_types() if each.get("user")
            }
        return self._effects

    def connected(self, call: Call) -> list[str]:
        """Return the names of the Python steps that take a connection."""
        return [
            each["name"] for each in call.node.step_types() if each.get("user") and each.get("connection")
        ]
