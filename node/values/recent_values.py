"""Retains the large values that a runner has loaded for the tasks of a loop, while further tasks read them."""

from __future__ import annotations

import threading
from collections.abc import Callable, Container
from time import monotonic, sleep
from typing import Final

from node.language.shared_values import SharedValue
from node.values.references import PAYLOAD_BYTES_MAX, REFERENCE_MARKER, VALUE_INLINE_MAX, full_size

retained_bytes_max: Final = PAYLOAD_BYTES_MAX
"""The encoded size of all retained values, unless the latest task alone holds more."""
idle_s: Final = 2.0
"""A value that no task has read for between one and two such periods is released."""


class RecentValues:
    """Maps encoded values that are large or have references to the result of `load`. It is thread-safe.

    A reference is the hash of a tenant and its data, so an entry never becomes stale.
    """

    def __init__(self, load: Callable[[bytes], bytes]) -> None:
        self._load = load
        self._values: dict[bytes, tuple[SharedValue, float]] = {}  # least recently used first
        self._lock = threading.Lock()
        self._is_sweeping = False

    def get(self, value: bytes, in_use: Container[bytes | None] = ()) -> bytes:
        """Return the value with its references resolved. The task's other values, `in_use`, are not evicted for it."""
        if len(value) <= VALUE_INLINE_MAX and REFERENCE_MARKER not in value:
            return value
        with self._lock:
            if (found := self._values.pop(value, None)) is not None:
                self._values[value] = found[0], monotonic()
                return found[0]
            self._make_room(full_size([value]), in_use)
        loaded = SharedValue(self._load(value))
        with self._lock:
            self._make_room(len(loaded), in_use)
            self._values[value] = loaded, monotonic()
            if not self._is_sweeping:
                threading.Thread(target=self._sweep, name="recent values", daemon=True).start()
                self._is_sweeping = True
        return loaded

    def _make_room(self, size: int, in_use: Container[bytes | None]) -> None:
        size += sum([len(loaded) for loaded, _ in self._values.values()])
        for value in list(self._values):
            if size > retained_bytes_max and value not in in_use:
                size -= len(self._values.pop(value)[0])

    def _sweep(self) -> None:
        while True:
            sleep(idle_s)
            with self._lock:
                since = monotonic() - idle_s
                self._values = {key: each for key, each in self._values.items() if each[1] > since}
                if not self._values:
                    self._is_sweeping = False
                    return
