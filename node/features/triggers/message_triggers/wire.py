"""What the leader and the nodes that read say to each other. Arrays: new fields go to the end, with defaults."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.values.fields import Plain

ASSIGN_METHOD: Final = "triggers.hold"
PEEK_METHOD: Final = "triggers.peek"
PEEK_TIMEOUT_S: Final = 11.0
"""For all of a dry run: a node waits 15 s for its leader."""

WARNINGS_MAX: Final = 5
"""The number of different warnings that a trigger's status shows."""

AssignmentKey = tuple[str, str, str | None]
"""(tenant, schedule, partition to be read); None: to list the partitions."""
TriggerStatus = Literal["failing", "no_node", "held_back", "starting", "reading", "paused"]
"""A trigger stands as the first of these that one of its duties does."""


class AssignmentRequest(Struct, frozen=True, array_like=True):
    """All that a node is to do, each with the stamp of its trigger; None: as in the last one of this `version`."""

    term: int
    version: int
    now: float  # on the voters' clocks
    duties: list[tuple[AssignmentKey, int]] | None


class AssignmentFailure(Struct, frozen=True, array_like=True):
    """Why a duty was broken off."""

    at: float
    code: str
    message: str
    node: str


class AssignmentReport(Struct, frozen=True, array_like=True):
    """How a duty stands."""

    state: TriggerStatus = "starting"
    why: str = ""
    rate_per_s: float = 0.0
    behind: int | None = None
    failure: AssignmentFailure | None = None  # the last one
    failures: int = 0  # in a row
    warnings: tuple[str, ...] = ()  # The newest warning comes first.


class AssignmentResponse(Struct, frozen=True, array_like=True):
    """The answer to `Hold`: the version that the node has, and the reports that have changed."""

    version: int
    reports: list[tuple[AssignmentKey, AssignmentReport]]


class PeekRequest(Struct, frozen=True, array_like=True):
    """Read `count` messages, and acknowledge none. `places`: (position, beginning) of partitions; others `begin`.
    With `count` 0 it is only tried whether the trigger takes these places."""

    tenant: str
    definition: Plain
    pin: str
    known_as: str
    places: dict[str, tuple[str | None, str]]
    begin: str
    count: int


class PeekedMessage(Struct, frozen=True, array_like=True):
    """A message, encoded; b"": it is too big to be shown, or has a `problem`."""

    partition: str
    position: str | None
    value: Plain
    problem: str = ""
