"""The messages between the leader and the nodes that consume from triggers.

They are encoded as arrays, so new fields must be added at the end, with defaults.
"""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.schema.json_fields import Timestamp
from node.values.fields import Plain

ASSIGN_METHOD: Final = "triggers.hold"
PEEK_METHOD: Final = "triggers.peek"
PEEK_TIMEOUT_S: Final = 11.0
"""The timeout of a whole dry run. It must be below the 15 s that a node waits for the leader."""

WARNINGS_MAX: Final = 5
"""The number of different warnings that a trigger's status shows."""

AssignmentKey = tuple[str, str, str | None]
"""(tenant, schedule, partition to read). If the partition is None, the assignment is to list the partitions."""
TriggerStatus = Literal["failing", "no_node", "held_back", "starting", "reading", "paused"]
"""The possible statuses, worst first. A trigger has the worst status among its assignments."""


class AssignmentRequest(Struct, frozen=True, array_like=True):
    """All assignments of a node, each with its trigger's stamp.

    `duties` is None if nothing has changed since the last request with this `version`.
    """

    term: int
    version: int
    now: float  # on the voters' clocks
    duties: list[tuple[AssignmentKey, int]] | None


class AssignmentFailure(Struct, frozen=True, array_like=True):
    """The error that interrupted an assignment."""

    at: Timestamp
    code: str
    message: str
    node: str


class AssignmentReport(Struct, frozen=True, array_like=True):
    """The status of an assignment."""

    state: TriggerStatus = "starting"
    why: str = ""
    rate_per_s: float = 0.0
    behind: int | None = None
    failure: AssignmentFailure | None = None  # The most recent failure.
    failures: int = 0  # The number of consecutive failures.
    warnings: tuple[str, ...] = ()  # The newest warning comes first.


class AssignmentResponse(Struct, frozen=True, array_like=True):
    """The response to `AssignmentRequest`: the node's version, and the reports that have changed."""

    version: int
    reports: list[tuple[AssignmentKey, AssignmentReport]]


class PeekRequest(Struct, frozen=True, array_like=True):
    """A request to read `count` messages without acknowledging them.

    `places` maps partitions to (position, starting point); other partitions start at `begin`. If `count` is 0, the node
    only checks that the trigger accepts `places`.
    """

    tenant: str
    definition: Plain
    pin: str
    known_as: str
    places: dict[str, tuple[str | None, str]]
    begin: str
    count: int


class PeekedMessage(Struct, frozen=True, array_like=True):
    """A message from a dry run. `value` is encoded, and is empty if it is too large or has a `problem`."""

    partition: str
    position: str | None
    value: Plain
    problem: str = ""
