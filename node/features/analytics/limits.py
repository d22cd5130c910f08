"""The limits of an analytics query.

Retention on disk is controlled by the settings `analytics_keep_s` and `analytics_bytes_max`.
"""

from __future__ import annotations

from typing import Final

from node.api.shared import analytics_query

MIB: Final = 1024 * 1024
NARROW_QUERY_HINT: Final = (
    "narrow it to one workflow or fewer days, or use approx_quantile and approx_count_distinct"
)

query_s_max: Final = analytics_query.query_s_max
query_memory_bytes_max: Final = 512 * MIB
"""The memory limit of a query's process. Sorting and grouping spill to disk above about two thirds of it."""
query_disk_bytes_max: Final = 2048 * MIB
"""The most data that a query may spill to disk."""
query_chars_max: Final = 65_536
params_max: Final = 100
answer_rows_max: Final = 10_000
answer_bytes_max: Final = 16 * MIB
queries_of_tenant_max: Final = 2
"""The most concurrent queries of one tenant on one node. Others wait for up to `turn_s_max`."""
queries_max: Final = 4
"""The most concurrent queries of all tenants on one node. Each query needs a process."""
queries_waiting_max: Final = 32
"""The most waiting queries of one tenant. A dashboard requests all its panels at once."""
turn_s_max: Final = 10.0


def describe_exceeded_limit(bytes_max: int, where: str, limit: str) -> str:
    """Return the error message for a query that exceeds a memory or disk limit."""
    return f"the query needs more than {bytes_max // MIB} MiB {where} (limit: {limit}); {NARROW_QUERY_HINT}"
