"""A line of a step's output, and the messages about lines. Arrays on the wire: new fields go to the end."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

PUT: Final = "logs.put"
"""Lines -> nothing. To the leader, who keeps them and gives them to the other voters."""
COPY: Final = "logs.copy"
"""Lines -> nothing. From the leader to another voter."""
READ: Final = "logs.read"
"""Look -> Found: what this voter has."""
GATHER: Final = "logs.gather"
"""An execution's id -> list of StepLine: what all voters have. For nodes that hold no log."""
GATHER_COVERED: Final = "logs.gather_covered"
"""An execution's id -> Gathered. It replaces GATHER from feature level 20 on."""
PAGE: Final = "logs.page"
"""A row number -> Page: this voter's next lines of all executions, for a backup."""

REFUSALS_SUFFIX: Final = "/refused"
"""Behind the id of an execution: what its steps were refused is kept under this name as well, where no step writes."""


class StepLine(Struct, frozen=True, array_like=True):
    """`node` and `number` name it; `time` is the wall clock's where it was written."""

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
        """Lines are shown in this order."""
        return (self.time, self.node, self.number)


class StepLogReadRequest(Struct, frozen=True, array_like=True):
    """For lines of one execution that came to this store after its row `after`."""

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


class StepLogReadResult(Struct, frozen=True, array_like=True):
    """`row`: the last one that was looked at."""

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


class GatheredStepLogs(Struct, frozen=True, array_like=True):
    """The lines of one execution, with the coverage of each voter that responded."""

    lines: list[StepLine]
    coverage: list[StepLogCoverage] = []
    is_reclassified: bool = False
    has_majority: bool = True
    """Whether a majority of the voters responded. The leader copies each line to at least that many."""
