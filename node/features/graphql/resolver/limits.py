"""GraphQL limits. An error names the limit that was exceeded and the value that was found."""

from __future__ import annotations

from typing import Final

# Limits on a document, checked before anything runs.
document_bytes_max: Final = 64 * 1024
tokens_max: Final = 2000
depth_max: Final = 12
aliases_max: Final = 30
mutations_max: Final = 10
fields_max: Final = 5000
"""The field count with all fragments expanded.

Twelve fragments that each use the next one three times expand to half a million fields.
"""
cost_max: Final = 10_000
variables_bytes_max: Final = 16 * 1024 * 1024
"""The total size of the variables, counting each once for every use in the operation."""
subscription_bytes_max: Final = 64 * 1024
"""The size of a subscription's variables, which the node holds in memory until the subscription ends."""
LIST_SIZE: Final = 10
"""The length that the cost calculation assumes for a list without `first`."""
COMPUTED_COST: Final = cost_max // LIST_SIZE
"""The cost of a field that is computed from a recording.

It is high enough to rule out such a field in a list without `first`, whose length is unbounded.
"""

# Limits on a running query.
query_s_max: Final = 10.0
"""The time limit, in addition to any wait that the query requests with `waitS`."""
address_bytes_max: Final = 8190
"""The size of one field's path and query arguments. The node parses them on its event loop."""
asked_bytes_max: Final = 24 * 1024 * 1024
"""The total size of the arguments of all fields at one depth."""
reads_max: Final = 2 * cost_max
"""The number of reads. A list without `first` may be longer than its cost assumed."""
read_bytes_max: Final = 64 * 1024 * 1024
values_max: Final = 1_000_000
answer_bytes_max: Final = 32 * 1024 * 1024
errors_max: Final = 100
"""The number of errors in one response. A final entry says how many more there were."""

# Limits on the resolver process.
memory_bytes_max: Final = 1024**3
