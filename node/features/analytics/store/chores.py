"""What a node has its keeper do, one thing at a time. Each may be repeated, and the keeper may die in any of them."""

from __future__ import annotations

from typing import Generic, TypeVar

from msgspec import Struct

from node.coordinator.state.store.untaken import Taken
from node.features.analytics.store.coverage import Coverage
from node.features.analytics.store.parts import Part

A = TypeVar("A")


class Bounds(Struct, frozen=True):
    """What holds for every chore. `now` is cluster time. Nobody reads what was retired before `unread_before`."""

    cluster_id: str
    history: str  # where history.db is
    now: float
    keep_s: float
    bytes_max: int
    unread_before: float
    history_until: float = 0.0  # the cluster time of the state that this node has started with


class Said(Struct, frozen=True):
    """A line for the node's log."""

    event: str
    text: str
    fields: dict[str, str | int] = {}
    is_warning: bool = False


class Done(Struct, Generic[A], frozen=True):
    """What a chore has given, and how the files are afterwards."""

    value: A
    said: list[Said]
    bytes: int
    has_retired: bool  # files that are to be deleted when nobody reads them
    wants_history: bool  # something was lost here that history.db may have
    copy_request: int  # the ID of the pending request for copies from other voters, or 0


class Chore(Struct, Generic[A], frozen=True, tag=True, tag_field="chore"):
    """See above."""


class TakeOver(Chore[Taken], frozen=True):
    """Some of what is noted; when nothing is, some of those under `older_below`. `lost`: see untaken.py."""

    older_below: int
    lost: tuple[float, float] | None


class Tidy(Chore[bool], frozen=True):
    """Drop what is too old or too much, merge, check some files. True: there is more to do."""


class Check(Chore[None], frozen=True):
    """A query could not read these parts."""

    names: tuple[str, ...]


class Adopt(Chore[int], frozen=True):
    """Take what is missing here of another node's part, whose files lie in a folder. Gives how many executions. Raises
    StoreDamaged for files that are not what the part says."""

    part: Part
    folder: str


class KeepLogs(Chore[None], frozen=True):
    """Drop the imported logs but for these."""

    ids: tuple[str, ...]


class Settle(Chore[None], frozen=True):
    """`has_looked`: the history is being gone through again. `compared`: of the voters whose parts were copied."""

    has_looked: bool = False
    compared: tuple[Coverage, ...] | None = None
    copy_request: int = 0
    """The request that was pending when the comparison started. A newer request invalidates the comparison."""


class Scrub(Chore[None], frozen=True):
    """Delete all files that count no more, also those that were set aside."""


AnyChore = TakeOver | Tidy | Check | Adopt | KeepLogs | Settle | Scrub
