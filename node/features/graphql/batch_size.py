"""Adapts the size of a subscriber's next message after one was too large or too slow."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

_DIVISORS: Final = (2, 10, 50)
"""The divisor for each consecutive failure. The last attempt has a thousandth of the original size."""
_GROWTH: Final = 1.05
"""The growth factor per successful message. A failed attempt costs a second, so the size grows slowly."""
_SHARE_MIN: Final = 1e-4


@dataclass(frozen=True, slots=True, order=True)
class AdaptiveBatchSize:
    """A fraction of the maximum message size.

    It grows again while there is a backlog, because small messages would never catch up with a busy cluster.
    """

    share: float = 1.0

    def of(self, objects_max: int) -> int:
        """Return this fraction of `objects_max`, rounded up."""
        return math.ceil(objects_max * self.share)

    def reduced(self, failures: int) -> AdaptiveBatchSize:
        """Return the size to use after another attempt was too large or too slow."""
        return AdaptiveBatchSize(max(self.share / _DIVISORS[failures], _SHARE_MIN))

    def grown(self) -> AdaptiveBatchSize:
        """Return the size to use after a successful message."""
        return AdaptiveBatchSize(min(self.share * _GROWTH, 1.0))
