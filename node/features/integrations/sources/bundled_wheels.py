"""Builds wheels of the first-party step packages from the sources that ship with this program.

These packages are not on any index. Building them needs no build tool or network, and the sources are much smaller than
the wheels, which each duplicate the shared code.

Only the pyproject.toml settings that are used in packages/ are supported. A test compares the result with hatchling's.
"""

from __future__ import annotations

import base64
import hashlib
import posixpath
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from node.features.integrations.sources import bundled

_FIXED_TIMESTAMP: Final = (2020, 2, 2, 0, 0, 0)  # makes the build reproducible
_WHEEL: Final = "Wheel-Version: 1.0\nGenerator: thaiyyal-node\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def build_bundled_wheel(package: str, folder: Path) -> Path | None:
    """Build the wheel of `NAME` or `NAME==VERSION` in `folder`, and return its path.

    Returns None if that package does not ship with this program. Raises `OSError`.
    """
    found = bundled.for_package(package)
    if found is None:
        return None
    home, settings = found.folder, found.settings
    project = settings["project"]
    stem = f"{found.package.replace('-', '_')}-{found.version}"
    members = dict(sorted(_sources(home, settings["tool"]["hatch"]["build"]["targets"]["wheel"])))
    return _write_wheel(folder, stem, members, _dist_info_files(project, home))


def write_steps_wheel(
    folder: Path,
    name: str,
    version: str,
    *,
    summary: str,
    files: Mapping[str, bytes],
    modules: Sequence[str],
    requirements: Sequence[str] = (),
) -> Path:
    """Write a wheel whose `modules` define steps. The same arguments give the same bytes."""
    requires = "".join(f"Requires-Dist: {each}\n" for each in requirements)
    metadata = {
        "METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\nSummary: {summary}\n{requires}",
        "WHEEL": _WHEEL,
        "entry_points.txt": "[thaiyyal.steps]\n" + "".join(f"{each} = {each}\n" for each in modules),
    }
    return _write_wheel(folder, f"{name.replace('-', '_')}-{version}", dict(sorted(files.items())), metadata)


def _write_wheel(folder: Path, stem: str, sources: dict[str, bytes], dist_info: dict[str, str]) -> Path:
    """Write a reproducible pure-Python wheel, and return its path. `stem` is `NAME-VERSION`."""
    members = sources | {f"{stem}.dist-info/{each}": text.encode() for each, text in dist_info.items()}
    record = f"{stem}.dist-info/RECORD"
    members[record] = "".join([*map(_record_line, members.items()), f"{record},,\n"]).encode()
    wheel = folder / f"{stem}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, content in members.items():
            member = zipfile.ZipInfo(path, _FIXED_TIMESTAMP)
            member.external_attr = 0o100644 << 16
            archive.writestr(member, content, zipfile.ZIP_DEFLATED)
    return wheel


def _sources(home: Path, target: dict[str, Any]) -> Iterator[tuple[str, bytes]]:
    for source, place in (
        {each: each for each in target["packages"]} | target.get("force-include", {})
    ).items():
        within = posixpath.normpath(f"{home.name}/{source}")
        folder = (
            bundled.ROOT / within.removeprefix("../") if within.startswith("../") else home.parent / within
        )
        for file in folder.rglob("*"):
            if file.is_file() and "__pycache__" not in file.relative_to(folder).parts:
                yield f"{place}/{file.relative_to(folder).as_posix()}", file.read_bytes()


def _dist_info_files(project: dict[str, Any], home: Path) -> dict[str, str]:
    fields = [
        ("Metadata-Version", "2.4"),
        ("Name", project["name"]),
        ("Version", project["version"]),
        ("Summary", project["description"]),
        ("License-Expression", project["license"]),
        ("Requires-Python", project["requires-python"]),
        *(("Requires-Dist", each) for each in project["dependencies"]),
        ("Description-Content-Type", "text/markdown"),
    ]
    head = "".join(f"{name}: {value}\n" for name, value in fields)
    groups = [
        f"[{group}]\n" + "".join(f"{name} = {module}\n" for name, module in sorted(points.items()))
        for group, points in sorted(project["entry-points"].items())
    ]
    readme = (home / project["readme"]).read_text("utf-8")
    return {"METADATA": f"{head}\n{readme}", "WHEEL": _WHEEL, "entry_points.txt": "\n".join(groups)}


def _record_line(member: tuple[str, bytes]) -> str:
    path, content = member
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{path},sha256={digest},{len(content)}\n"
