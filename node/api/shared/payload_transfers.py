"""Big values on their way into the payload store and out of it: how many at once, and the files that they lie in."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.errors import Overloaded
from node.values.encrypted_format import for_store
from node.values.encryption import Encryptor
from node.values.references import CHUNK_BYTES

uploads_max: Final = 32
"""Bodies that this node receives at once, however slowly they come: each takes up to 64 MiB of its disk meanwhile."""
downloads_max: Final = 32
"""JSON documents that it sends at once: each lies on its disk meanwhile."""
conversions_max: Final = 8
"""Values that it converts, seals or opens at once; the others wait, and for no client."""
UPLOAD_S_MAX: Final = 600.0


class TransferSlots:
    """Counts what lasts as long as its client likes. Too much of it is refused: a wait might last as long."""

    def __init__(self, kind: str, slots_max: int) -> None:
        self._kind = kind
        self._slots_max = slots_max
        self._in_use = 0

    @contextlib.contextmanager
    def reserve(self) -> Iterator[None]:
        """Raises Overloaded."""
        if self._in_use >= self._slots_max:
            limit = f"{self._kind}_max"
            raise Overloaded(
                f"{self._slots_max} {self._kind} of payloads are under way on this node (limit: {limit})",
                limit=limit,
                retry_after_s=5.0,
            )
        self._in_use += 1
        try:
            yield
        finally:
            self._in_use -= 1


class PayloadTransferLimits:
    """What is under way on this node: `call.server.own(Transfers)`."""

    def __init__(self) -> None:
        self.converting = asyncio.Semaphore(conversions_max)
        self.uploads = TransferSlots("uploads", uploads_max)
        self.downloads = TransferSlots("downloads", downloads_max)


@contextlib.contextmanager
def spool_files(directory: Path, count: int) -> Iterator[list[Path]]:
    """Names of files that are gone afterwards."""
    paths = [directory / secrets.token_hex(16) for _ in range(count)]
    try:
        yield paths
    finally:
        for path in paths:
            path.unlink(missing_ok=True)


def encrypt_file(path: Path, encryptor: Encryptor) -> None:
    """What is in the file, sealed, in its place."""
    path.write_bytes(for_store(encryptor.encrypt(path.read_bytes())))


def write_with_head(head: bytes, body: Path, value: Path) -> None:
    """`value` gets the head, and then what `body` has."""
    with body.open("rb") as source, value.open("wb") as target:
        target.write(head)
        shutil.copyfileobj(source, target, CHUNK_BYTES)
