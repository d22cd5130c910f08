"""Lists the console's npm packages in the CycloneDX format.

A checkout reads them from `web/package-lock.json`; the wheel and the sdist contain a generated file. This module must
use only the standard library, because `hatch_build.py` and `deploy/dist.py` run it before anything is installed.
"""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

PACKAGES_FILE: Final = "console_packages.json"
_NODE_MODULES: Final = "node_modules/"


def console_packages() -> dict[str, list[Any]]:
    """Return `components`, with the console itself first, and `dependencies`. Both are empty without a source."""
    here = Path(__file__)
    built, lock = here.with_name(PACKAGES_FILE), here.parents[4] / "web" / "package-lock.json"
    if built.exists():
        found: dict[str, list[Any]] = json.loads(built.read_bytes())
        return found
    return (
        _from_lock_file(json.loads(lock.read_bytes()))
        if lock.exists()
        else {"components": [], "dependencies": []}
    )


def _from_lock_file(lock: Any) -> dict[str, list[Any]]:
    """Convert an npm lock file, without the development dependencies."""
    shipped = {
        location: package
        for location, package in lock["packages"].items()
        if not (package.get("dev") or package.get("devOptional"))
    }
    components = [
        _component(location, package)
        if location
        else {"type": "application", "bom-ref": _ref(""), "name": lock["name"]}
        for location, package in sorted(shipped.items())
    ]
    dependencies = []
    for location, package in sorted(shipped.items()):
        required = (*package.get("dependencies", ()), *package.get("peerDependencies", ()))
        found = {_resolve_dependency(location, name, shipped) for name in required} - {""}
        dependencies.append({"ref": _ref(location), "dependsOn": sorted(map(_ref, found))})
    return {"components": components, "dependencies": dependencies}


def _component(location: str, package: Any) -> dict[str, Any]:
    name, version = location.rpartition(_NODE_MODULES)[2], package["version"]
    purl = f"pkg:npm/{quote(name)}@{quote(version)}"
    component = {"type": "library", "bom-ref": _ref(location), "name": name, "version": version, "purl": purl}
    if "license" in package:
        component["licenses"] = [{"expression": package["license"]}]
    algorithm, _, digest = package.get("integrity", "").partition("-")
    if algorithm == "sha512":
        component["hashes"] = [{"alg": "SHA-512", "content": base64.b64decode(digest).hex()}]
    return component


def _resolve_dependency(location: str, name: str, shipped: dict[str, Any]) -> str:
    """Return the location of a dependency, or "" if it is missing. Like Node.js, search from the package outward."""
    while location and f"{location}/{_NODE_MODULES}{name}" not in shipped:
        location = location.rpartition(_NODE_MODULES)[0].rstrip("/")
    found = f"{location}/{_NODE_MODULES}{name}" if location else _NODE_MODULES + name
    return found if found in shipped else ""


def _ref(location: str) -> str:
    return f"console/{location.removeprefix(_NODE_MODULES)}" if location else "console"
