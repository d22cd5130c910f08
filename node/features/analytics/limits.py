"""The bounds of a query. What is kept on disk is a setting: `analytics_keep_s`, `analytics_bytes_max`."""

from __future__ import annotations

from typing import Final

from node import analytics_query

MIB: Final = 1024 * 1024
NARROW_QUERY_HINT: Final = (
    "narrow it to a workflow or to fewer days, or use approx_quantile and approx_count_distinct"
)

query_s_max: Final = analytics_query.query_s_max
query_memory_bytes_max: Final = 512 * MIB
"""Of its process; sorting and grouping go on on disk above some two thirds of it."""
query_disk_bytes_max: Final = 2048 * MIB
"""What it may put aside meanwhile."""
query_chars_max: Final = 65_536
params_max: Final = 100
answer_rows_max: Final = 10_000
answer_bytes_max: Final = 16 * MIB
queries_of_tenant_max: Final = 2
"""At a time, on one node. Others wait for their turn, up to `turn_s_max`."""
queries_max: Final = 4
"""The same of all tenants: each has a process."""
queries_waiting_max: Final = 32
"""Of a tenant: a dashboard asks for all its panels at once."""
turn_s_max: Final = 10.0


def describe_exceeded_limit(bytes_max: int, where: str, limit: str) -> str:
    """What is said of a query that takes more."""
    return f"the query takes more than {bytes_max // MIB} MiB {where} (limit: {limit}); {NARROW_QUERY_HINT}"
