"""The bounds of exports and imported logs. At each a call is refused, and told its name."""

from __future__ import annotations

from typing import Final

from node.features.analytics.limits import MIB

export_s_max: Final = 300.0
export_bytes_max: Final = 2048 * MIB
"""An export lies on the disk of its voter until it is sent."""
export_tags_max: Final = 20
transfers_of_tenant_max: Final = 4
"""Exports, files and uploads that are under way at one node: each takes disk for as long as its client likes."""
transfers_max: Final = 8
parts_listed_max: Final = 40_000
"""For a copy: a hundred tenants for 400 days, in an answer of 16 MiB."""

import_s_max: Final = 600.0
upload_bytes_max: Final = 256 * MIB
unpacked_bytes_max: Final = 2048 * MIB
events_max: Final = 5_000_000
cases_max: Final = 1_000_000
events_of_case_max: Final = 100_000
name_chars_max: Final = 500
"""Of a case, an activity, a resource."""
element_chars_max: Final = 4 * MIB
depth_max: Final = 64
logs_of_tenant_max: Final = 50
log_bytes_of_tenant_max: Final = 256 * MIB
"""As Parquet: some ten million events."""
LOGS_SHARE: Final = 4
"""Logs are never dropped to make room: those of all tenants may take one part in so many of `analytics_bytes_max`."""
