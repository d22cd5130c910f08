"""Adds libraries' wheels to a stored package version, without the package's own wheel.

The code of an old version may no longer exist anywhere but in the cluster.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from node.coordinator.state.resources.packages import StoredPackage, Wheel
from node.errors import Conflict, StorageFull

if TYPE_CHECKING:
    from node.features.integrations.packages.background import PackageService


async def new_wheels(service: PackageService, row: StoredPackage, uploaded: Sequence[Wheel]) -> list[Wheel]:
    """Return the wheels that the version lacks. Raises `Conflict` if one of the others has different content."""
    stored = {each.file: each for each in row.wheels}
    for each in uploaded:
        old = stored.get(each.file, each)
        if old.sha256 != each.sha256 and await _content(service, old) != await _content(service, each):
            raise Conflict(
                f"{each.file} differs from the file that {row.described.pin} already has, so it comes from another "
                f"source; name the original source of {each.name} in [tool.uv.sources]"
            )
    return [each for each in uploaded if each.file not in stored and each.name != row.described.name]


async def _content(service: PackageService, wheel: Wheel) -> dict[str, bytes]:
    try:
        async with service.folders.scratch() as scratch:
            await service.folders.fetch(wheel.payload, scratch / wheel.file)
            return await asyncio.to_thread(_hashes_in, scratch / wheel.file)
    except OSError as error:
        raise StorageFull(
            f"{wheel.file} cannot be written to the data directory: {error.strerror}"
        ) from error
    except zipfile.BadZipFile:
        raise Conflict(f"{wheel.file} is damaged; download it again") from None


def _hashes_in(wheel: Path) -> dict[str, bytes]:
    """Hash the files of a wheel, except the metadata, which changes when the wheel is zipped again."""
    hashes = {}
    with zipfile.ZipFile(wheel) as archive:
        for name in archive.namelist():
            if not re.match(r"[^/]*\.dist-info/|.*/$", name):
                digest = hashlib.sha256()
                with archive.open(name) as file:
                    while chunk := file.read(1 << 20):
                        digest.update(chunk)
                hashes[name] = digest.digest()
    return hashes
