"""Manages `packages/` in the data directory, which has one folder per package environment.

A folder is named by a hash of its content and is renamed into place once complete. Anything else there is work in
progress or left over from a crash.

The libraries of a package are unpacked into a folder of their own, and hard-linked into its environment. Versions with
the same libraries therefore share them.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import secrets
import shutil
import sys
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from pathlib import Path
from typing import Final

from node.cluster.payloads.service import PayloadService
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.resources.packages import Wheel
from node.errors import StorageFull, ThaiyyalError, Unavailable
from node.supervision.helper_process import module_command, run_to_exit

unpack_s_max: Final = 600.0
"""The time limit for unpacking and compiling one package on one node."""
_CONCURRENCY: Final = 2


class PackageNotUnpacked(ThaiyyalError):
    """This node has no environment for a package. The message gives the reason."""

    code = "package_missing"
    definite = True


class PackageFolders:
    """Creates and removes the environment folders."""

    def __init__(self, directory: Path, payloads: PayloadService) -> None:
        self.directory = directory
        self._payloads = payloads
        self._reservations: Counter[Path] = Counter()
        self._slots = asyncio.Semaphore(_CONCURRENCY)

    def path_of(self, wheels: Sequence[Wheel]) -> Path:
        """Return the environment folder for these wheels. The package's own wheel must be first."""
        content = " ".join([sys.implementation.cache_tag, *(each.sha256 for each in wheels)])
        digest = hashlib.sha256(content.encode()).hexdigest()[:16]
        return self.directory / f"{wheels[0].name}-{wheels[0].version}-{digest}"

    def paths_for(self, wheels: Sequence[Wheel]) -> list[Path]:
        """Return the environment folder, followed by the folder of its libraries if it has any."""
        return [self.path_of(each) for each in (wheels, wheels[1:]) if each]

    @contextlib.contextmanager
    def reserved(self, path: Path) -> Iterator[None]:
        """Protect the path from removal for the duration of the block."""
        self._reservations[path] += 1
        try:
            yield
        finally:
            self._reservations -= Counter([path])

    @contextlib.asynccontextmanager
    async def scratch(self) -> AsyncIterator[Path]:
        """Yield an empty temporary folder. Raises `OSError`."""
        path = self.directory / f".{secrets.token_hex(8)}"
        with self.reserved(path):
            path.mkdir(parents=True)
            self.directory.chmod(0o755)
            try:
                yield path
            finally:
                await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)

    async def fetch(self, payload: str, path: Path) -> str:
        """Copy a stored wheel to a file and return its SHA-256.

        Raises `NotFound`, `Unavailable`, `StorageFull` or `OSError`.
        """
        digest = hashlib.sha256()
        with path.open("wb") as file:
            async for chunk in self._payloads.read(bytes.fromhex(payload), CLUSTER):
                if shutil.disk_usage(path).free - len(chunk) < self._payloads.settings.disk_reserve_bytes:
                    raise self._disk_full_error()
                digest.update(chunk)
                await asyncio.to_thread(file.write, chunk)
        return digest.hexdigest()

    async def ensure_unpacked(self, wheels: Sequence[Wheel]) -> Path:
        """Return the environment folder of the wheels, unpacking them if needed. Raises `ThaiyyalError`."""
        path, *libraries = self.paths_for(wheels)
        if path.is_dir():
            return path
        try:
            async with self._slots:
                with self.reserved(libraries[0] if libraries else path):
                    if libraries and not libraries[0].is_dir():
                        await self._create(libraries[0], wheels[1:])
                    await self._create(path, wheels[:1], *libraries)
        except OSError as error:
            raise PackageNotUnpacked(
                f"it cannot be written to the data directory ({error.strerror})"
            ) from error
        return path

    async def remove_all_except(self, in_use: Collection[Path]) -> None:
        """Remove all folders that are neither in use nor reserved. Raises `OSError`.

        Each is moved away first, so that a partly deleted environment never has a valid name.
        """
        found = self.directory.iterdir() if self.directory.is_dir() else ()
        if unwanted := [each for each in found if each not in in_use and each not in self._reservations]:
            async with self.scratch() as scratch:
                for each in unwanted:
                    each.rename(scratch / each.name)

    def _disk_full_error(self) -> StorageFull:
        reserve = self._payloads.settings.disk_reserve_bytes >> 20
        return StorageFull(
            f"the data directory's disk has no space for the package, apart from the {reserve} MiB reserved for "
            "the log: free some disk space"
        )

    async def _create(self, path: Path, wheels: Sequence[Wheel], *libraries: Path) -> None:
        async with self.scratch() as scratch:
            for wheel in wheels:
                await self._fetch_verified(wheel, scratch / wheel.file)
            await self._unpack(scratch / "site", [*(scratch / wheel.file for wheel in wheels), *libraries])
            if not path.is_dir():  # noqa: ASYNC240 - the check and the rename must not be interleaved
                (scratch / "site").rename(path)

    async def _fetch_verified(self, wheel: Wheel, path: Path) -> None:
        try:
            reason = (
                "" if await self.fetch(wheel.payload, path) == wheel.sha256 else "its hash does not match"
            )
        except Unavailable as error:
            reason = error.message
        if reason:
            raise PackageNotUnpacked(
                f"the stored {wheel.file} is corrupt or unavailable ({reason[:300]}); if all voters are up, "
                "`thaiyyal-node integrations add` with the same wheels repairs it"
            )

    async def _unpack(self, folder: Path, sources: Sequence[Path]) -> None:
        reserve_bytes = self._payloads.settings.disk_reserve_bytes
        command = module_command(f"{__package__}.unpack", folder, reserve_bytes, *sources)
        try:
            status, stderr = await run_to_exit(command, unpack_s_max)
        except TimeoutError:
            raise PackageNotUnpacked(
                f"it was not unpacked within {unpack_s_max:g} s (limit: unpack_s_max)"
            ) from None
        if status == errno.ENOSPC:
            raise self._disk_full_error()
        if status:
            last = stderr.rpartition("\n")[2]
            raise PackageNotUnpacked(last[:500] or f"unpacking failed with exit status {status}")
