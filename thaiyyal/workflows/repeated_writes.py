"""Recognizes a call that repeats an earlier write with the policy `undo`.

If the function has abandoned the earlier write, its compensation would also undo the new one, so the engine starts the
new one afterwards (node/coordinator/run/calls/abandoned_calls.py). The engine cannot compare the calls itself, because
their arguments may be encrypted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

from thaiyyal.contract.compensations import DEFAULTS
from thaiyyal.workflows.call_sites import CallSite


class RepeatedWrites:
    """Remembers the writes with `undo` that one function has called."""

    def __init__(self) -> None:
        self._first_calls: dict[str, dict[bytes, int]] = {}  # by step type and digest of the arguments

    def first_call(self, site: CallSite, arguments: Mapping[str, Any], number: int) -> int:
        """Return the number of the first such write with this step type and these arguments, or else `number`."""
        has_undo = site.compensation is not None
        if not has_undo and site.target not in self._first_calls:
            return number
        digest = hashlib.sha256()
        _feed(digest, {name: each for name, each in arguments.items() if name != DEFAULTS})
        calls = self._first_calls.setdefault(site.target, {})
        return calls.setdefault(digest.digest(), number) if has_undo else calls.get(digest.digest(), number)


def _feed(digest: hashlib._Hash, value: Any) -> None:
    """Add a stored value to a digest. The order of an object's keys does not matter."""
    if isinstance(value, dict):
        value = ["{", *sorted(value.items())]
    if isinstance(value, list | tuple):
        digest.update(b"[%d" % len(value))
        for each in value:
            _feed(digest, each)
    else:
        digest.update(
            hashlib.sha256(value).digest() if isinstance(value, bytes) else ascii(value).encode() + b","
        )
