"""The response format of `GET /v1/cluster/backup?keys=1`.

The body consists of `WITH_KEYS`, the length of the key file, the key file, and the backup. A cluster that has never had
classified data sends only the backup.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

WITH_KEYS: Final = b"THAIYYAL-2FILES\n"
KEYS_HEADER: Final = "X-Thaiyyal-Keys"
"""The header that says `left-out` if the cluster has keys for classified data that were not requested."""
FAILURE_MARK: Final = b"\nTHAIYYAL-BACKUP-FAILED\n"
"""Precedes the reason, which a node tries to send last before it aborts a download."""
_LENGTH_BYTES: Final = 8
_PREFIX_BYTES: Final = len(WITH_KEYS) + _LENGTH_BYTES


def key_file_prefix(keys_bytes: int) -> bytes:
    """Return the bytes that precede a key file of this length."""
    return WITH_KEYS + keys_bytes.to_bytes(_LENGTH_BYTES, "little")


class BackupSplitter:
    """Splits a backup response into the key file and the backup, regardless of chunk boundaries."""

    def __init__(self, write_keys: Callable[[bytes], object]) -> None:
        self._write_keys = write_keys
        self._prefix_buffer: bytes | None = b""  # None once it is known whether a key file follows
        self._keys_left = 0

    def take(self, part: bytes) -> bytes:
        """Pass the chunk's key file bytes to `write_keys`, and return its backup bytes."""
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
