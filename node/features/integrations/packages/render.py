"""Renders packages as API responses."""

from __future__ import annotations

import json
from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from node.api.openapi.schema import COUNT, TAGS, TEXT, TEXT_OR_NULL, TIME, Json, object_of, ref
from node.api.responses.render import time_text
from node.authorization.permissions import Permission, permits
from node.caller import Caller
from node.coordinator.state.resources.packages import KINDS, PackageCatalog, StoredPackage, Wheel
from node.features.integrations.packages.queries import PackageDependents, PackageNodeStatus


def row_object(
    row: StoredPackage, installed: PackageCatalog, nodes: Sequence[PackageNodeStatus], caller: Caller
) -> dict[str, Any]:
    """Render a package for a list. Node and admin names are hidden from callers who may not view the cluster."""
    if not permits(caller, Permission.CLUSTER):
        row = replace(row, added_by="an admin")
        nodes = [replace(each, node=f"#{number}") for number, each in enumerate(nodes, 1)]
    package = row.described
    return {
        "pin": package.pin,
        "name": package.name,
        "version": package.version,
        "newest": installed.versions(package.name)[0].pin == package.pin,
        "summary": package.summary,
        "added_at": time_text(row.added_at),
        "added_by": row.added_by,
        "bytes": sum(each.size for each in row.wheels),
        **{kind: sorted(getattr(package, kind)) for kind in KINDS},
        "nodes": msgspec.to_builtins(nodes),
    }


def details_object(
    row: StoredPackage, installed: PackageCatalog, dependents: PackageDependents
) -> dict[str, Any]:
    """Render the fields that only the detail view has: description, versions, wheels, dependents and lock."""
    return {
        "described": msgspec.to_builtins(row.described),
        "versions": [each.version for each in installed.versions(row.described.name)],
        "wheels": [
            {name: getattr(each, name) for name in (*_WHEEL_FIELDS, "machines")} | {"bytes": each.size}
            for each in row.wheels
        ],
        "needed_by": [
            {"tenant": tenant, "kind": kind, "name": name} for tenant, kind, name in dependents.first
        ],
        "needed_total": dependents.total,
        "lock": lock_text(row.wheels),
    }


def lock_text(wheels: Sequence[Wheel]) -> str:
    """Return a pylock.toml (PEP 751) for a folder that holds the wheels. Their original URLs are not stored."""
    lines = ['lock-version = "1.0"', 'created-by = "thaiyyal-node"']
    everywhere = {machine for each in wheels for machine in each.machines}
    in_order = sorted(wheels, key=lambda each: (each.name, each.version))
    for (name, version), group in groupby(in_order, key=lambda each: (each.name, each.version)):
        builds = list(group)
        lines += ["", "[[packages]]", f'name = "{name}"', f'version = "{version}"']
        machines = {machine for each in builds for machine in each.machines}
        if machines != everywhere:
            lines.append(f"marker = {json.dumps(' or '.join(sorted(set(map(_marker, machines)))))}")
        lines.append("wheels = [")
        lines += [
            f'  {{ path = "{each.file}", size = {each.size}, hashes = {{ sha256 = "{each.sha256}" }} }},'
            for each in builds
        ]
        lines.append("]")
    return "\n".join(lines) + "\n"


def _marker(machine: str) -> str:
    """Return the PEP 508 environment marker for the name of a machine kind."""
    _, python, platform = machine.split("-", 2)
    processor = platform.split("_", 1 if platform.startswith("linux_") else 3)[-1]
    return f"(python_full_version == '{python}' and platform_machine == '{processor}')"


def _array(items: Json) -> Json:
    return {"type": "array", "items": items}


_WHEEL_FIELDS: Final = ("file", "name", "version", "sha256", "license")
_TEXTS: Final = _array(TEXT)
_DETAILS: Final[dict[str, Json]] = {
    "described": {
        "type": "object",
        "description": "Its steps, connections and triggers, with their schemas.",
    },
    "versions": _TEXTS,
    "wheels": _array(object_of({**dict.fromkeys(_WHEEL_FIELDS, TEXT), "bytes": COUNT, "machines": _TEXTS})),
    "needed_by": _array(object_of({"tenant": TEXT, "kind": TEXT, "name": TEXT})),
    "needed_total": COUNT,
    "lock": {**TEXT, "description": "A pylock.toml."},
}
_STATE: Final = {"enum": ["ready", "unpacking", "lacking", "down"]}

SCHEMAS: Final[dict[str, Json]] = {
    "Package": object_of(
        {
            **dict.fromkeys(("pin", "name", "version", "summary", "added_by"), TEXT),
            "newest": {"type": "boolean"},
            "added_at": TIME,
            "bytes": COUNT,
            **dict.fromkeys(KINDS, _TEXTS),
            "nodes": _array(object_of({"node": TEXT, "state": _STATE, "reason": TEXT})),
            **_DETAILS,
        },
        optional=tuple(_DETAILS),
    ),
    "Packages": object_of({"packages": _array(ref("Package")), "next_cursor": TEXT_OR_NULL}),
    "Wheel": object_of({"file": TEXT, "payload": TEXT, "sha256": TEXT, "bytes": COUNT}),
    "Machines": object_of(
        {
            "machines": _array(
                object_of(
                    {
                        "name": TEXT,
                        "python": TEXT,
                        "platform": TEXT,
                        "markers": TAGS,
                        "tags": _TEXTS,
                        "nodes": _TEXTS,
                    }
                )
            ),
            "unasked": {**_TEXTS, "description": "Members that are down, or did not answer."},
        }
    ),
}
