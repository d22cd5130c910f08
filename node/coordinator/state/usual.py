"""Members of enumerations that every task comes by. In Python 3.11, to look one up in its class takes as long as three
calls."""

from __future__ import annotations

from typing import Final

from node.coordinator.state.journal import Kind
from node.coordinator.state.state import Phase, Stage

STAGE_QUEUED: Final = Stage.QUEUED
STAGE_ACTIVE: Final = Stage.ACTIVE
PHASE_OPEN: Final = Phase.OPEN
PHASE_DONE: Final = Phase.DONE
KIND_ACCEPTED: Final = Kind.ACCEPTED
KIND_SCHEDULED: Final = Kind.SCHEDULED
KIND_DONE: Final = Kind.DONE
