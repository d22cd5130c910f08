"""The cluster feature levels of the releases.

The numbers are stored and sent between nodes, so they never change. Levels 2 to 18 were never released.

node/coordinator/state/feature_levels.py explains how a cluster raises its level, and defines the highest supported one.
This module imports nothing from the project, so that the lower layers can use it.
"""

from __future__ import annotations

from typing import Final

LEVEL_0_1: Final = 1
"""The formats and rules of release 0.1.0. Every log starts at this level."""
LEVEL_0_22: Final = 19
"""The formats and rules of release 0.22.0."""
LEVEL_0_23: Final = 20
"""The formats and rules of release 0.23.0."""
LEVEL_0_24: Final = 21
"""The formats and rules that version 0.24 adds."""

SERVED_LEVEL_MIN: Final = LEVEL_0_23
"""The level of the last release. A leader raises a lower level before it leads, so only `apply` sees one."""
