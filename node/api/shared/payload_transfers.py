"""Concurrency limits and temporary files for payload uploads and downloads."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.cluster.payloads.spool_file import SpoolFile
from node.errors import Overloaded
from node.values.encrypted_format import for_store
from node.values.encryption import Encryptor

uploads_max: Final = 32
"""The most concurrent uploads to this node. Each uses up to 64 MiB of disk, however slow it is."""
downloads_max: Final = 32
"""The most concurrent JSON downloads from this node. Each is spooled to disk."""
conversions_max: Final = 8
"""The most values that are converted, encrypted or decrypted at once. Others wait, but never on a client."""
UPLOAD_S_MAX: Final = 600.0


class TransferSlots:
    """Limits transfers whose duration the client controls. Excess ones are rejected, as a wait could be long."""

    def __init__(self, kind: str, slots_max: int) -> None:
        self._kind = kind
        self._slots_max = slots_max
        self._in_use = 0

    @contextlib.contextmanager
    def reserve(self) -> Iterator[None]:
        """Reserve a slot for the duration of the block, or raise `Overloaded`."""
        if self._in_use >= self._slots_max:
            limit = f"{self._kind}_max"
            raise Overloaded(
                f"{self._slots_max} payload {self._kind} are already running on this node (limit: {limit})",
                limit=limit,
                retry_after_s=5.0,
            )
        self._in_use += 1
        try:
            yield
        finally:
            self._in_use -= 1


class PayloadTransferLimits:
    """The transfer limits of one node. Get them with `call.server.singleton(PayloadTransferLimits)`."""

    def __init__(self) -> None:
        self.converting = asyncio.Semaphore(conversions_max)
        self.uploads = TransferSlots("uploads", uploads_max)
        self.downloads = TransferSlots("downloads", downloads_max)


@contextlib.contextmanager
def spool_files(directory: Path, count: int) -> Iterator[list[Path]]:
    """Provide paths for temporary files, and delete the files when the block ends."""
    paths = [directory / secrets.token_hex(16) for _ in range(count)]
    try:
        yield paths
    finally:
        for path in paths:
            path.unlink(missing_ok=True)


@contextlib.contextmanager
def encrypted_spool_files(directory: Path, count: int) -> Iterator[list[SpoolFile]]:
    """Provide temporary files for user values, and delete them when the block ends."""
    with spool_files(directory, count) as paths:
        yield [SpoolFile(path) for path in paths]


def encrypt_file(source: SpoolFile, target: SpoolFile, encryptor: Encryptor) -> None:
    """Write the encoded value in `source` to `target` as an encrypted payload, and delete `source`."""
    target.write_bytes(for_store(encryptor.encrypt(source.read_bytes())))
    source.unlink()


def write_with_head(head: bytes, body: SpoolFile, value: SpoolFile) -> None:
    """Write `head`, followed by the content of the file `body`, to the file `value`."""
    with body.open("rb") as source, value.open("wb") as target:
        target.write(head)
        while chunk := source.read_chunk():
            target.write(chunk)
