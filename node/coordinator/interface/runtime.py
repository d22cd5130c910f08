"""The coordinator's settings and clocks, and scans that do not block its event loop."""

from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.leader.chunked_scan import scan_in_chunks, scan_lazily
from node.coordinator.settings import AUDIT_SEGMENT_RECORDS_MAX, Settings
