"""The types with which a feature declares its replicated tables, commands and timers."""

from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.feature_levels import LEVEL, level_not_reached_error
from node.coordinator.state.limits import DraftLimits
from node.coordinator.state.references import Reference, check_unreferenced, report_deletion, row_references
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import (
    PAGE_KEYS,
    Arrival,
    Conversion,
    RowLimit,
    RowMover,
    Unwatch,
    tenant_in_name,
    watch_changes,
)
from node.coordinator.state.tables import (
    SLICES,
    Columns,
    OnDiskRows,
    PackedRows,
    Rows,
    SharedRows,
    SingleRowTable,
    SqlReader,
    Table,
    TableOwner,
    VersionedRows,
    encode,
)
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet
