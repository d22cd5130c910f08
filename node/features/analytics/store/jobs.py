"""What a node has its keeper do, one thing at a time. Each may be repeated, and the keeper may die in any of them."""

from __future__ import annotations

from typing import Generic, TypeVar

import msgspec
from msgspec import Struct

from node.coordinator.state.store.analytics_backlog import IngestionProgress
from node.features.analytics.store.coverage import TableCoverage
from node.features.analytics.store.parts import TablePart

A = TypeVar("A")


class IngesterContext(Struct, frozen=True):
    """What holds for every chore. `now` is cluster time. Nobody reads what was retired before `unread_before`."""

    cluster_id: str
    history: str  # where history.db is
    now: float
    keep_s: float
    bytes_max: int
    unread_before: float
    history_until: float = 0.0  # the cluster time of the state that this node has started with


class IngesterLogMessage(Struct, frozen=True):
    """A line for the node's log."""

    event: str
    text: str
    fields: dict[str, str | int] = {}
    is_warning: bool = False


class IngesterResult(Struct, Generic[A], frozen=True):
    """What a chore has given, and how the files are afterwards."""

    value: A
    log_messages: list[IngesterLogMessage] = msgspec.field(name="said")
    bytes: int
    has_retired: bool  # files that are to be deleted when nobody reads them
    wants_history: bool  # something was lost here that history.db may have
    copy_request: int  # the ID of the pending request for copies from other voters, or 0


class IngesterJob(Struct, Generic[A], frozen=True, tag=True, tag_field="chore"):
    """See above."""


class IngestBatch(IngesterJob[IngestionProgress], frozen=True):
    """Some of what is noted; when nothing is, some of those under `older_below`. `lost`: see untaken.py."""

    older_below: int
    lost: tuple[float, float] | None


class MaintainParts(IngesterJob[bool], frozen=True):
    """Drop what is too old or too much, merge, check some files. True: there is more to do."""


class VerifyParts(IngesterJob[None], frozen=True):
    """A query could not read these parts."""

    names: tuple[str, ...]


class AdoptPart(IngesterJob[int], frozen=True):
    """Take what is missing here of another node's part, whose files lie in a folder. Gives how many executions. Raises
    StoreDamaged for files that are not what the part says."""

    part: TablePart
    folder: str


class RetainLogs(IngesterJob[None], frozen=True):
    """Drop the imported logs but for these."""

    ids: tuple[str, ...]


class RecordRecovery(IngesterJob[None], frozen=True):
    """`has_looked`: the history is being gone through again. `compared`: of the voters whose parts were copied."""

    has_looked: bool = False
    compared: tuple[TableCoverage, ...] | None = None
    copy_request: int = 0
    """The request that was pending when the comparison started. A newer request invalidates the comparison."""


class PurgeRetiredFiles(IngesterJob[None], frozen=True):
    """Delete all files that count no more, also those that were set aside."""


AnyIngesterJob = (
    IngestBatch | MaintainParts | VerifyParts | AdoptPart | RetainLogs | RecordRecovery | PurgeRetiredFiles
)
