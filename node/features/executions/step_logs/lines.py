"""The type of a step log line, and the messages that nodes exchange about lines.

They are encoded as arrays, so new fields must be added at the end.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

PUT: Final = "logs.put"
"""Sends lines to the leader, which stores them and copies them to the other voters. The response is empty."""
COPY: Final = "logs.copy"
"""Copies lines from the leader to another voter. The response is empty."""
READ: Final = "logs.read"
"""Reads one voter's lines: `StepLogReadRequest` -> `StepLogReadResult`."""
GATHER_COVERED: Final = "logs.gather_covered"
"""Collects the lines of all voters for a node without a store: execution ID -> `GatheredStepLogs`."""
PAGE: Final = "logs.page"
"""Reads a voter's next lines of all executions for a backup: row number -> `StepLogPage`."""
RECEIVE: Final = "logs.receive"
"""Sends `MovedStepLogs` to the leader of a tenant's new partition, which stores them on a majority of its voters."""
RESTORE: Final = "logs.restore"
"""Copies `MovedStepLogs` from that leader to another voter."""

REFUSALS_SUFFIX: Final = "/refused"
"""The suffix of an execution ID under which access denials are also stored. Steps cannot write there."""
STREAM_SUFFIX: Final = "/stream"
"""The suffix of an execution ID under which its emitted values are stored (see `../streams/`)."""


def execution_of(key: str) -> str:
    """Return the ID of the execution whose lines are stored under a key."""
    return key.removesuffix(REFUSALS_SUFFIX).removesuffix(STREAM_SUFFIX)


class StepLine(Struct, frozen=True, array_like=True):
    """One line of a step's output. `node` and `number` identify it, and `time` is from that node's clock."""

    node: str
    number: int
    time: float
    execution_id: str
    step: str
    path: tuple[int, ...]
    attempt: int
    stream: str  # stdout | stderr | log
    text: str
    fields: dict[str, Any] = {}

    @property
    def order(self) -> tuple[float, str, int]:
        """The sort key for display."""
        return (self.time, self.node, self.number)


class StepLogReadRequest(Struct, frozen=True, array_like=True):
    """A request for the lines of one execution that a store received after its row `after`."""

    execution_id: str
    after: int = 0


class StepLogCoverage(Struct, frozen=True, array_like=True):
    """The period for which a store has all lines, in wall-clock time. It belongs to the cluster."""

    since: float = 0.0
    """The store lacks earlier lines. Infinity means that its node has never been a voter."""
    restored_without_logs: bool = False
    """Whether `since` is the time of a backup that lacked the earlier lines."""
    deleted_until: float = 0.0
    """The time of the newest line that retention has deleted."""
    arrived: dict[str, tuple[float, float]] = {}
    """The `since` and `deleted_until` of tenants whose lines came from another partition."""


class StepLogReadResult(Struct, frozen=True, array_like=True):
    """The lines that one store has for an execution. `row` is the last row that was read."""

    lines: list[StepLine]
    row: int
    coverage: StepLogCoverage = StepLogCoverage()
    is_reclassified: bool = False
    """Whether lines of the execution were deleted because its data was classified later."""


class StepLogPage(Struct, frozen=True, array_like=True):
    """Consecutive lines of a store, up to `row`. The store's newest line is at `last_row`."""

    lines: list[StepLine]
    row: int
    last_row: int
    coverage: StepLogCoverage


class MovedStepLogs(Struct, frozen=True, array_like=True):
    """Some step logs of a tenant that has moved. The last message has its entry for `StepLogCoverage.arrived`."""

    tenant: str
    lines: list[StepLine] = []
    reclassified: list[str] = []
    covered: tuple[float, float] | None = None


class GatheredStepLogs(Struct, frozen=True, array_like=True):
    """The lines of one execution, with the coverage of each voter that responded."""

    lines: list[StepLine]
    coverage: list[StepLogCoverage] = []
    is_reclassified: bool = False
    has_majority: bool = True
    """Whether a majority of the voters responded. The leader copies each line to at least that many."""
