"""Reads a wheel's metadata and checks that it is safe to unpack. Blocks on disk I/O, and runs no wheel code."""

from __future__ import annotations

import configparser
import zipfile
import zlib
from collections.abc import Sequence
from email.parser import HeaderParser
from pathlib import Path
from typing import Final, NamedTuple

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name, parse_wheel_filename
from packaging.version import Version

from node.coordinator.state.resources.packages import Wheel
from node.errors import RequestInvalid
from node.features.integrations.packages.wheel_selection import PROVIDED_BY_HOST

ENTRY_POINT_GROUP: Final = "thaiyyal.steps"
_TEXT_BYTES_MAX: Final = 4 * 1024 * 1024
_LICENCE_CHARS_MAX: Final = 100  # some wheels put the full licence text in this field


class InspectedWheel(NamedTuple):
    """A wheel's metadata, with its unpacked file count and size.

    The size can be trusted, because zipfile never returns more than the archive declares.
    """

    wheel: Wheel
    has_steps: bool
    files: int
    size: int


def read_wheel(path: Path, *, sha256: str, payload: str) -> InspectedWheel:
    """Inspect a wheel file. Raises `RequestInvalid` if it is unusable."""
    try:
        with zipfile.ZipFile(path) as archive:
            return _read(path, archive, sha256, payload)
    except (
        ValueError,
        EOFError,
        OSError,
        RuntimeError,
        zipfile.BadZipFile,
        zlib.error,
        configparser.Error,
    ) as error:
        reason = " ".join(str(error).split())[:300]
        raise invalid_package(
            f"{path.name} is not a valid wheel: {reason}; build or download it again"
        ) from None


def find_package_wheel(read: Sequence[InspectedWheel], name: str | None) -> Wheel:
    """Return a wheel of the package that defines steps and is not a dependency of another such package.

    If `name` is given, it selects the package. Raises `RequestInvalid`.
    """
    found = [each.wheel for each in read if each.has_steps and each.wheel.name != PROVIDED_BY_HOST]
    if name is None:
        needed = {
            (canonicalize_name(Requirement(line).name), each.name) for each in found for line in each.requires
        }
        libraries = {library for library, by in needed if library != by}
        found = [each for each in found if each.name not in libraries] or found
    else:
        found = [each for each in found if each.name == canonicalize_name(name)]
    pins = sorted({f"{each.name}=={each.version}" for each in found})
    if not pins:
        raise invalid_package(
            f"no wheel{f' of {name}' if name else ''} has the entry point "
            f"{ENTRY_POINT_GROUP}, so this is not an integration; "
            "`thaiyyal-node integrations create` generates a valid one"
        )
    if len(pins) > 1:
        raise invalid_package(
            f"found several packages ({', '.join(pins[:10])}): choose one (`integrations add NAME --find-links DIR`)"
        )
    return found[0]


def invalid_package(text: str) -> RequestInvalid:
    """Return the error that rejects an uploaded package."""
    return RequestInvalid(text, code="package_invalid")


def _read(path: Path, archive: zipfile.ZipFile, sha256: str, payload: str) -> InspectedWheel:
    name, version, _, _ = parse_wheel_filename(path.name)
    if " " in path.name:
        raise ValueError(
            "its file name, which encodes its platform, was changed, for example by a repeated download"
        )
    entries = archive.infolist()
    for each in entries:
        if {"", ".."} & set(each.filename.removesuffix("/").split("/")):
            raise ValueError(f"its file {each.filename[:200]!r} has a path outside the wheel")
        # other methods decompress without a size limit
        if each.compress_type not in (
            zipfile.ZIP_STORED,
            zipfile.ZIP_DEFLATED,
        ):
            raise ValueError("it uses a compression method other than deflate")
    folders = {top for each in entries if (top := each.filename.partition("/")[0]).endswith(".dist-info")}
    if len(folders) != 1:
        raise ValueError(f"it has {len(folders)} .dist-info folders instead of one")
    [folder] = folders
    metadata = HeaderParser().parsestr(_read_text(archive, f"{folder}/METADATA"))
    if (
        canonicalize_name(metadata.get("Name", ""), validate=True) != name
        or Version(metadata.get("Version", "")) != version
    ):
        raise ValueError(f"its METADATA describes {metadata['Name']} {metadata['Version']}")
    requires = tuple(str(Requirement(each)) for each in metadata.get_all("Requires-Dist", ()))
    python = str(SpecifierSet(metadata.get("Requires-Python", "")))
    licences = [
        metadata.get("License-Expression", ""),
        *(
            each.rpartition(" :: ")[2]
            for each in metadata.get_all("Classifier", ())
            if each.startswith("License ::")
        ),
        metadata.get("License", ""),
    ]
    licence = next((each for each in licences if 0 < len(each) <= _LICENCE_CHARS_MAX), "")
    points = configparser.ConfigParser(delimiters="=", interpolation=None, strict=False)
    points.read_string(_read_text(archive, f"{folder}/entry_points.txt"))
    wheel = Wheel(
        path.name, sha256, path.stat().st_size, payload, name, str(version), requires, python, licence
    )
    return InspectedWheel(
        wheel, points.has_section(ENTRY_POINT_GROUP), len(entries), sum(each.file_size for each in entries)
    )


def _read_text(archive: zipfile.ZipFile, name: str) -> str:
    """Return the text of a file in the archive, or "" if it does not exist."""
    if name not in archive.NameToInfo:
        return ""
    with archive.open(name) as file:
        content = file.read(_TEXT_BYTES_MAX + 1)
    if len(content) > _TEXT_BYTES_MAX:
        raise ValueError(f"{name} is larger than {_TEXT_BYTES_MAX} bytes")
    return content.decode(errors="replace")
