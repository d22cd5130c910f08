"""The packages of npm that the console is made of, as CycloneDX has them.

A checkout has them in `web/package-lock.json`; wheel and sdist get a file of them. Stands alone: `hatch_build.py` and
`deploy/dist.py` run it before anything is installed.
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
    """`components`, the console itself before its packages, and `dependencies`; both empty when nothing is known."""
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
    """Without what only builds and tests it."""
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
    """As Node.js looks for it: beside the package, then further out. "": it is not there."""
    while location and f"{location}/{_NODE_MODULES}{name}" not in shipped:
        location = location.rpartition(_NODE_MODULES)[0].rstrip("/")
    found = f"{location}/{_NODE_MODULES}{name}" if location else _NODE_MODULES + name
    return found if found in shipped else ""


def _ref(location: str) -> str:
    return f"console/{location.removeprefix(_NODE_MODULES)}" if location else "console"
