"""The answer of `GET /v1/cluster/backup?keys=1`: WITH_KEYS, the key file's length, the key file, the backup.

Of a cluster that has never marked anything it is the backup alone.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

WITH_KEYS: Final = b"THAIYYAL-2FILES\n"
KEYS_HEADER: Final = "X-Thaiyyal-Keys"
"""`left-out`: the cluster has keys of marked data, and they were not asked for."""
_LENGTH_BYTES: Final = 8
_PREFIX_BYTES: Final = len(WITH_KEYS) + _LENGTH_BYTES


def key_file_prefix(keys_bytes: int) -> bytes:
    """What stands before a key file of this length."""
    return WITH_KEYS + keys_bytes.to_bytes(_LENGTH_BYTES, "little")


class BackupSplitter:
    """Takes such an answer apart, however it is cut."""

    def __init__(self, write_keys: Callable[[bytes], object]) -> None:
        self._write_keys = write_keys
        self._prefix_buffer: bytes | None = b""  # until it is known whether there is a key file
        self._keys_left = 0

    def take(self, part: bytes) -> bytes:
        """Hands on what is of the key file, and returns what is of the backup."""
        if self._prefix_buffer is not None:
            part = self._prefix_buffer = self._prefix_buffer + part
            if len(part) < _PREFIX_BYTES and WITH_KEYS.startswith(part[: len(WITH_KEYS)]):
                return b""
            self._prefix_buffer = None
            if part.startswith(WITH_KEYS):
                self._keys_left = int.from_bytes(part[len(WITH_KEYS) : _PREFIX_BYTES], "little")
                part = part[_PREFIX_BYTES:]
        keys = part[: self._keys_left]
        if keys:
            self._write_keys(keys)
            self._keys_left -= len(keys)
        return part[len(keys) :]
