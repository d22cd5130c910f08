"""How much a subscriber's next message takes on, when one has been too big or too slow."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

_CUTS: Final = (2, 10, 50)
"""By the number of failed tries before: the last try has a thousandth."""
_GROWTH: Final = 1.05
"""With each whole message. A try that fails costs a second, so the bound is approached slowly."""
_SHARE_MIN: Final = 1e-4


@dataclass(frozen=True, slots=True, order=True)
class Portion:
    """It grows back while there is more to tell: who stayed at a small one would never catch up with a busy cluster."""

    share: float = 1.0

    def of(self, things_max: int) -> int:
        """At least one."""
        return math.ceil(things_max * self.share)

    def cut(self, failures: int) -> Portion:
        """After one more try that was too much."""
        return Portion(max(self.share / _CUTS[failures], _SHARE_MIN))

    def grown(self) -> Portion:
        """After a message that was whole."""
        return Portion(min(self.share * _GROWTH, 1.0))
