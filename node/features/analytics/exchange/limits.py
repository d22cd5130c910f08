"""The limits of exports and imported logs. A call that exceeds one is rejected with the limit's name."""

from __future__ import annotations

from typing import Final

from node.features.analytics.limits import MIB

export_s_max: Final = 300.0
export_bytes_max: Final = 2048 * MIB
"""The size limit of an export, which stays on the voter's disk until it is sent."""
export_tags_max: Final = 20
transfers_of_tenant_max: Final = 4
"""The most concurrent exports, downloads and uploads of a tenant on one node.

Each uses disk space for as long as its client takes.
"""
transfers_max: Final = 8
parts_listed_max: Final = 40_000
"""The most parts in a file listing. This covers 100 tenants for 400 days within a 16 MiB response."""

import_s_max: Final = 600.0
upload_bytes_max: Final = 256 * MIB
unpacked_bytes_max: Final = 2048 * MIB
events_max: Final = 5_000_000
cases_max: Final = 1_000_000
events_of_case_max: Final = 100_000
name_chars_max: Final = 500
"""The longest name of a case, an activity or a resource."""
element_chars_max: Final = 4 * MIB
depth_max: Final = 64
logs_of_tenant_max: Final = 50
log_bytes_of_tenant_max: Final = 256 * MIB
"""The total Parquet size of a tenant's logs, which is about ten million events."""
LOGS_SHARE: Final = 4
"""The logs of all tenants may use `analytics_bytes_max` divided by this number.

The limit is needed because logs are never deleted to free space.
"""
