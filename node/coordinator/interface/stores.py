"""Reads, copies and scrubs a node's databases."""

from node.coordinator.state.cluster.moved_history import (
    MOVED_HISTORY,
    OLD_COPIES,
    UNUSED_NUMBERS,
    MovedHistory,
    OldCopy,
    UnusedNumbers,
)
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.store import tenant_history
from node.coordinator.state.store.audit import ChainPosition
from node.coordinator.state.store.copies import (
    HISTORY_FORMAT,
    HISTORY_FORMATS_READ,
    LIVE_FORMAT,
    LIVE_FORMATS_READ,
    Frame,
    StoreCopy,
    install_history,
    install_live,
    live_chunks,
)
from node.coordinator.state.store.history import NUMBER_MAX, HistoryFilter, HistoryReader
from node.coordinator.state.store.history_copy import chunks_of, decode_record
from node.coordinator.state.store.history_pages import HistoryPage
from node.coordinator.state.store.recording_rows import RecordingsPage
from node.coordinator.state.store.retention_exemptions import ALL_EXEMPT, NO_EXEMPTIONS, RetentionExemptions
from node.coordinator.state.store.stores import Stores
