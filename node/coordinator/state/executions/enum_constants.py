"""Members of enumerations that every task comes by. In Python 3.11, to look one up in its class takes as long as three
calls."""

from __future__ import annotations

from typing import Final

from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.state import SegmentPhase, Stage

STAGE_QUEUED: Final = Stage.QUEUED
STAGE_ACTIVE: Final = Stage.ACTIVE
PHASE_OPEN: Final = SegmentPhase.OPEN
PHASE_DONE: Final = SegmentPhase.DONE
KIND_ACCEPTED: Final = EntryKind.ACCEPTED
KIND_SCHEDULED: Final = EntryKind.SCHEDULED
KIND_DONE: Final = EntryKind.DONE
