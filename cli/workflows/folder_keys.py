"""Checks the keys of the workflows in a plan, so that `apply` refuses a missing `scope` before it changes anything."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress

from cli.workflows.folder_files import WorkflowFile
from node.authorization.caller import DEFAULT_TENANT
from node.language.versions.difference import Tree
from node.language.versions.layout import as_json
from node.values.key_collisions import (
    CONCURRENCY,
    SCOPE_MISSING,
    KeyPattern,
    KeyUse,
    collision_message,
    key_pattern,
    key_uses_in,
)
from thaiyyal.client import ApiError, Client


class FolderKeys:
    """The concurrency keys that the files of a folder can share."""

    def __init__(self, files: Mapping[str, WorkflowFile]) -> None:
        self._users: dict[KeyPattern | None, set[str]] = {}
        self._keys = {id: file.definition.derive(_keys_in) for id, file in files.items()}
        for id, keys in self._keys.items():
            for key in keys:
                if key.kind == CONCURRENCY and key.scope != "workflow":
                    self._users.setdefault(key_pattern(key.name, DEFAULT_TENANT), set()).add(id)
        self._users.pop(None, None)

    async def problems(self, client: Client, id: str, file: WorkflowFile) -> list[str]:
        """Return the formatted problems of keys that need a scope, and of data classes that the tenant lacks."""
        unscoped = [key for key in self._keys[id] if not key.scope]
        found: dict[str, str] = {}
        text = file.definition.json
        if unscoped or '"class"' in text:
            with suppress(ApiError):  # Nodes of 0.23.0 do not know `id`.
                report = await client.validate(text, workflow_id=id)
                found = {
                    each["path"]: each["message"]
                    for each in report["problems"]
                    if each["code"] in (SCOPE_MISSING, "class_unknown")
                }
        for key in unscoped:
            pattern = key_pattern(key.name, DEFAULT_TENANT) if key.kind == CONCURRENCY else None
            if others := self._users.get(pattern, set()) - {id}:
                found[key.path] = collision_message(list(others))
        return [file.describe(path, message) for path, message in found.items()]


def _keys_in(tree: Tree) -> list[KeyUse]:
    return list(key_uses_in(json.loads(as_json(tree))))
