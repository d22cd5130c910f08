"""Builds the software bill of materials (SBOM) of a running node, as CycloneDX 1.6.

It lists Python, the installed distributions, the console's packages, the step packages and the step modules. It reads
the disk, so call it in a thread.
"""

from __future__ import annotations

import platform
import re
import uuid
from collections.abc import Mapping, Sequence
from importlib.metadata import Distribution, distributions
from typing import Any, Final
from urllib.parse import quote

from node.coordinator.state.resources.packages import Wheel
from node.features.cluster.status.console_packages import console_packages
from node.system.interpreter import bundled
from node.worker.python_steps.module_inventory import StepModule

DISTRIBUTION_NAME: Final = "thaiyyal-node"
_REQUIREMENT_NAME: Final = re.compile(r"[A-Za-z0-9._-]+")
_EXTRA_MARKER: Final = re.compile(r";.*\bextra\s*==")
_LICENCE_CHARS_MAX: Final = 100
"""The longest license name. Some packages put the whole license text in that field."""


def bill_of_materials(
    facts: Mapping[str, Any],
    modules: Sequence[StepModule],
    at: str,
    packages: Mapping[str, Sequence[Wheel]] | None = None,
) -> dict[str, Any]:
    """Return the SBOM document.

    `facts` are the node's fields of `/v1/status`, `at` is the current time in RFC 3339, and `packages` is the result of
    `PackageCache.unpacked`.
    """
    installed, console = _installed(), console_packages()
    python = {
        "type": "platform",
        "bom-ref": "python",
        "name": platform.python_implementation(),
        "version": platform.python_version(),
    }
    own = [python, *bundled(), *map(_file, modules)]
    depends_on = {f"pypi/{name}": _dependency_refs(each, installed) for name, each in installed.items()}
    depends_on[DISTRIBUTION_NAME] = depends_on.pop(f"pypi/{DISTRIBUTION_NAME}", []) + [
        each["bom-ref"] for each in own + console["components"][:1]
    ]
    libraries = [_library(name, each) for name, each in installed.items() if name != DISTRIBUTION_NAME]
    for pin, wheels in (packages or {}).items():
        package, *used = [_wheel(pin, each) for each in wheels]
        libraries += [package, *used]
        depends_on[DISTRIBUTION_NAME].append(package["bom-ref"])
        depends_on[package["bom-ref"]] = [each["bom-ref"] for each in used]
    node = {
        "type": "application",
        "bom-ref": DISTRIBUTION_NAME,
        "name": DISTRIBUTION_NAME,
        "version": facts["version"],
        "purl": f"pkg:pypi/{DISTRIBUTION_NAME}@{quote(facts['version'])}",
        "properties": _properties({name: facts.get(name) for name in ("commit", "node_id", "cluster_id")}),
    }
    return {
        "$schema": "http://cyclonedx.org/schema/bom-1.6.schema.json",
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "serialNumber": uuid.uuid4().urn,
        "version": 1,
        "metadata": {"timestamp": at, "lifecycles": [{"phase": "operations"}], "component": node},
        "components": own + libraries + console["components"],
        "dependencies": [{"ref": ref, "dependsOn": on} for ref, on in depends_on.items()]
        + console["dependencies"],
    }


def _installed() -> dict[str, Distribution]:
    """Return the installed distributions by name.

    Among duplicates, the one that `import` finds is used. Partly removed distributions have no name and are skipped.
    """
    found: dict[str, Distribution] = {}
    for each in distributions():
        metadata = each.metadata
        if metadata is not None and "Name" in metadata and "Version" in metadata:
            found.setdefault(_normalize_name(metadata["Name"]), each)
    return dict(sorted(found.items()))


def _normalize_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _dependency_refs(package: Distribution, installed: Mapping[str, Distribution]) -> list[str]:
    lines = (
        _REQUIREMENT_NAME.match(line) for line in package.requires or () if not _EXTRA_MARKER.search(line)
    )
    names = {_normalize_name(line[0]) for line in lines if line is not None} & installed.keys()
    return [DISTRIBUTION_NAME if name == DISTRIBUTION_NAME else f"pypi/{name}" for name in sorted(names)]


def _library(name: str, package: Distribution) -> dict[str, Any]:
    metadata = package.metadata
    component: dict[str, Any] = {
        "type": "library",
        "bom-ref": f"pypi/{name}",
        "name": metadata["Name"],
        "version": metadata["Version"],
        "purl": f"pkg:pypi/{name}@{quote(metadata['Version'])}",
    }
    classifiers = [each for each in metadata.get_all("Classifier") or () if each.startswith("License ::")]
    declared = [each for each in metadata.get_all("License") or () if 0 < len(each) <= _LICENCE_CHARS_MAX]
    if "License-Expression" in metadata:
        component["licenses"] = [{"expression": metadata["License-Expression"]}]
    elif classifiers or declared:
        component["licenses"] = [
            {"license": {"name": each.rpartition(" :: ")[2]}} for each in classifiers or declared
        ]
    return component


def _wheel(pin: str, wheel: Wheel) -> dict[str, Any]:
    return {
        "type": "library",
        "bom-ref": f"packages/{pin}/{wheel.name}",
        "name": wheel.name,
        "version": wheel.version,
        "purl": f"pkg:pypi/{wheel.name}@{quote(wheel.version)}",
        "hashes": [{"alg": "SHA-256", "content": wheel.sha256}],
        "licenses": [{"license": {"name": wheel.license}}] if wheel.license else [],
        "properties": _properties({"package": pin, "wheel": wheel.file}),
    }


def _file(module: StepModule) -> dict[str, Any]:
    current_hash = module.sha256_now()
    return {
        "type": "file",
        "bom-ref": f"steps/{module.name}",
        "name": module.name,
        "hashes": [{"alg": "SHA-256", "content": module.sha256}],
        "properties": _properties(
            {
                "path": module.path.encode(errors="replace").decode(),
                "on_disk": None if current_hash == module.sha256 else current_hash or "gone",
            }
        ),
    }


def _properties(given: Mapping[str, Any]) -> list[dict[str, str]]:
    return [{"name": f"thaiyyal:{name}", "value": str(value)} for name, value in given.items() if value]
