"""The jobs that a node sends to its ingester, one at a time.

Every job can safely be repeated, and tolerates a crash of the ingester at any point.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from node.coordinator.state.store.analytics_backlog import IngestionProgress
from node.features.analytics.store.coverage import TableCoverage
from node.features.analytics.store.parts import TablePart


class DepartedTenant(Struct, frozen=True):
    """A tenant that has left the partition in the move `epoch`, with its executions up to the number `up_to`."""

    epoch: int
    up_to: int
    is_gone: bool  # It has not come back.

    def has_taken(self, number: int) -> bool:
        """Return whether the tenant's execution with this number no longer belongs here."""
        return self.is_gone or 0 < number <= self.up_to


class IngesterContext(Struct, frozen=True):
    """The settings and times that are sent with every job.

    `now` is the cluster time. No query still reads parts that were retired before `unread_before`.
    """

    cluster_id: str
    history: str  # The path of history.db.
    now: float
    keep_s: float
    bytes_max: int
    unread_before: float
    history_until: float = 0.0  # The cluster time of the state that this node started with.
    departed: dict[str, DepartedTenant] = {}


class IngesterLogMessage(Struct, frozen=True):
    """A message for the node's log."""

    event: str
    text: str
    fields: dict[str, str | int] = {}
    is_warning: bool = False


class IngesterResult[A](Struct, frozen=True):
    """A job's result, and the state of the files afterwards."""

    value: A
    log_messages: list[IngesterLogMessage] = msgspec.field(name="said")
    bytes: int
    has_retired: bool  # Some retired files are waiting to be deleted.
    wants_history: bool  # Data was lost that history.db may still have.
    copy_request: int  # the ID of the pending request for copies from other voters, or 0
    has_duckdb: bool = False  # The process has loaded DuckDB, whose memory is only freed when it exits.


class IngesterJob[A](Struct, frozen=True, tag=True, tag_field="chore"):
    """The base class of ingester jobs. `A` is the result type."""


class IngestBatch(IngesterJob[IngestionProgress], frozen=True):
    """Ingests a batch from the backlog, topped up with older executions numbered below `older_below`.

    `lost` is a period whose executions left the history before they were ingested.
    """

    older_below: int
    lost: tuple[float, float] | None


class MaintainParts(IngesterJob[bool], frozen=True):
    """Enforces retention and size limits, and merges and verifies parts. Returns True if work remains."""


class VerifyParts(IngesterJob[None], frozen=True):
    """Verifies the parts that a query could not read."""

    names: tuple[str, ...]


class AdoptPart(IngesterJob[int], frozen=True):
    """Adds the missing executions from another node's part, whose files are in `folder`, and returns their count.

    Raises StoreDamaged if the files do not match the part's metadata.
    """

    part: TablePart
    folder: str
    source: int | None = None
    """The number of the partition that the part comes from, if that is another one. The result then also counts the
    executions that an earlier try has added."""


class RetainLogs(IngesterJob[None], frozen=True):
    """Deletes all imported logs except these."""

    ids: tuple[str, ...]


class RecordRecovery(IngesterJob[None], frozen=True):
    """Records progress in recovering missing data.

    `has_looked` means that a rescan of the history has started. `compared` has the coverage of the voters whose parts
    were copied.
    """

    has_looked: bool = False
    compared: tuple[TableCoverage, ...] | None = None
    copy_request: int = 0
    """The request that was pending when the comparison started. A newer request invalidates the comparison."""


class PurgeRetiredFiles(IngesterJob[None], frozen=True):
    """Deletes all retired and quarantined files. `compacts` also removes deleted names from the catalog's file."""

    compacts: bool = False


AnyIngesterJob = (
    IngestBatch | MaintainParts | VerifyParts | AdoptPart | RetainLogs | RecordRecovery | PurgeRetiredFiles
)
