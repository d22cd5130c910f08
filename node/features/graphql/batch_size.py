"""How much a subscriber's next message takes on, when one has been too big or too slow."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

_DIVISORS: Final = (2, 10, 50)
"""By the number of failed tries before: the last try has a thousandth."""
_GROWTH: Final = 1.05
"""With each whole message. A try that fails costs a second, so the bound is approached slowly."""
_SHARE_MIN: Final = 1e-4


@dataclass(frozen=True, slots=True, order=True)
class AdaptiveBatchSize:
    """It grows back while there is more to tell: who stayed at a small one would never catch up with a busy cluster."""

    share: float = 1.0

    def of(self, objects_max: int) -> int:
        """At least one."""
        return math.ceil(objects_max * self.share)

    def reduced(self, failures: int) -> AdaptiveBatchSize:
        """After one more try that was too much."""
        return AdaptiveBatchSize(max(self.share / _DIVISORS[failures], _SHARE_MIN))

    def grown(self) -> AdaptiveBatchSize:
        """After a message that was whole."""
        return AdaptiveBatchSize(min(self.share * _GROWTH, 1.0))
