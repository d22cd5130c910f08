"""The interface through which reads get predicted end times. Starting and running an execution needs none."""

from __future__ import annotations

from typing import Final

from node.coordinator.prediction.step_stats import DurationQuantiles
from node.coordinator.state.executions.execution import Attempt, Execution, Scope

EtaRange = tuple[float, float]
"""The earliest and the latest expected time."""

FETCH_AGE_MIN_S: Final = 0.5
"""Statistics are not fetched for anything younger than this, because it may end before they arrive."""


class EtaSource:
    """Predicts nothing. The feature that fetches historical durations replaces `Leader.eta` with a subclass."""

    def end_of(self, x: Execution, wall: float) -> EtaRange | None:
        """Return the execution's ETA. `wall` is the current wall-clock time.

        Returns None if the ETA is unknown, or if the execution has ended, is ending, or is blocked until someone acts.
        """
        return None

    def longer_than(
        self, x: Execution, scope: Scope, attempt: Attempt
    ) -> tuple[float, DurationQuantiles] | None:
        """Return the share of past attempts that ended sooner than this one, and the durations it was compared with.

        The attempt is running, or waits for a signal or a child. The durations may be those of its step type, and must
        then be presented as such.
        """
        return None

    def empty_at(self, worker_id: str, *, by: float | None = None) -> EtaRange | None:
        """Return when the worker's last task is expected to end. `by` is the time at which the worker is removed."""
        return None
