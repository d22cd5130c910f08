"""Enum members that every task uses, cached as module constants.

In Python 3.11, looking up a member on its class costs as much as three function calls.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.state.executions.execution import SegmentPhase, Stage
from node.coordinator.state.executions.journal import EntryKind

STAGE_QUEUED: Final = Stage.QUEUED
STAGE_ACTIVE: Final = Stage.ACTIVE
PHASE_OPEN: Final = SegmentPhase.OPEN
PHASE_DONE: Final = SegmentPhase.DONE
KIND_ACCEPTED: Final = EntryKind.ACCEPTED
KIND_SCHEDULED: Final = EntryKind.SCHEDULED
KIND_DONE: Final = EntryKind.DONE
