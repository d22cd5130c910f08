"""Opens and compacts SQLite files, and reads the backlog of ended executions."""

from node.coordinator.state.store.analytics_backlog import IngestionProgress, oldest_notes
from node.coordinator.state.store.sqlite import (
    StoreCorrupt,
    StoreDamaged,
    naming_damage,
    open_database,
    open_reader,
    replacement_advice,
)
from node.coordinator.state.store.vacuum import empty_wal, rebuild
