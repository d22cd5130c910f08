"""Stores a voter's private keys as `step-keys/ID.key`. Files are written atomically, with owner-only permissions."""

from __future__ import annotations

import asyncio
import logging
import os
from pathlib import Path
from typing import Final

from node.errors import Unavailable
from node.features.access.workload_identity.private_keys import WorkloadPrivateKeys
from node.identity.authority import PEM_BYTES_MAX
from node.identity.identity import make_directory, write_new
from node.system.disk import sync_path

log = logging.getLogger(__name__)

FOLDER: Final = "step-keys"


class WorkloadKeyring:
    """Manages the key folder, which is created with the first key."""

    def __init__(self, data_dir: Path) -> None:
        self._folder = data_dir / FOLDER
        self._lock = asyncio.Lock()
        self._loaded: dict[str, WorkloadPrivateKeys] = {}
        self.ids = {path.stem for path in self._folder.glob("*.key")}
        """The IDs of the keys on disk."""

    async def get(self, id: str) -> WorkloadPrivateKeys | None:
        """Return the keys, or None if they are missing. An unreadable file counts as missing from then on."""
        if id in self.ids and id not in self._loaded:
            async with self._lock:
                if id in self.ids and id not in self._loaded:
                    await self._load(id)
        return self._loaded.get(id)

    async def _load(self, id: str) -> None:
        try:
            self._loaded[id] = await asyncio.to_thread(self._read_file, id)
        except (OSError, ValueError) as error:
            self.ids.discard(id)
            log.warning(
                "cannot read a workload identity key; requesting it from other voters",
                extra={"event": "names.key_damaged", "file": str(self._path(id)), "reason": str(error)},
            )

    async def put(self, keys: WorkloadPrivateKeys) -> None:
        """Store the keys durably. Raises `Unavailable`."""
        async with self._lock:
            try:
                await asyncio.to_thread(self._write_file, keys)
            except OSError as error:
                raise Unavailable(
                    f"cannot store the workload identity keys in {self._folder}: {error.strerror or error}"
                ) from error
            self._loaded[keys.id] = keys
            self.ids.add(keys.id)

    async def drop(self, id: str) -> None:
        """Delete a key file. Raises `Unavailable`."""
        async with self._lock:
            try:
                await asyncio.to_thread(self._path(id).unlink, missing_ok=True)
            except OSError as error:
                raise Unavailable(f"{self._path(id)} cannot be removed: {error.strerror or error}") from error
            self._loaded.pop(id, None)
            self.ids.discard(id)

    def _path(self, id: str) -> Path:
        return self._folder / f"{id}.key"

    def _read_file(self, id: str) -> WorkloadPrivateKeys:
        with self._path(id).open("rb") as file:
            keys = WorkloadPrivateKeys.from_pem(file.read(PEM_BYTES_MAX))
        if keys.id != id:
            raise ValueError("the keys in the file do not match its name")
        return keys

    def _write_file(self, keys: WorkloadPrivateKeys) -> None:
        make_directory(self._folder)
        temporary = self._folder / "new"
        temporary.unlink(missing_ok=True)
        write_new(temporary, keys.pem())
        os.replace(temporary, self._path(keys.id))
        sync_path(self._folder)
