"""Opens and compacts SQLite files, and reads the backlog of ended executions."""

from node.coordinator.state.store.analytics_backlog import IngestionProgress, oldest_notes
from node.coordinator.state.store.sqlite import StoreDamaged, open_database, open_reader
from node.coordinator.state.store.vacuum import empty_wal, rebuild
