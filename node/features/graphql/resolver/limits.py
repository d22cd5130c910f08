"""The bounds of GraphQL. A refusal names the one that it is for, and the value that was found."""

from __future__ import annotations

from typing import Final

# Of a document; checked before anything runs.
document_bytes_max: Final = 64 * 1024
tokens_max: Final = 2000
depth_max: Final = 12
aliases_max: Final = 30
mutations_max: Final = 10
fields_max: Final = 5000
"""With every fragment written out: twelve of them that each use the next one thrice are half a million."""
cost_max: Final = 10_000
variables_bytes_max: Final = 16 * 1024 * 1024
"""Each as often as the operation uses it."""
subscription_bytes_max: Final = 64 * 1024
"""Of the variables of a subscription, which the node keeps for as long as that lasts."""
LIST_SIZE: Final = 10
"""What the cost takes a list for that has no `first`."""
COMPUTED_COST: Final = cost_max // LIST_SIZE
"""Of what is computed from a recording: too much for a list without `first`, which may have any length."""

# Of a query while it runs.
query_s_max: Final = 10.0
"""Beside what it asks to wait, by `waitS`."""
address_bytes_max: Final = 8190
"""Of the arguments of one field that are in the address of its route: the node reads them on its event loop."""
asked_bytes_max: Final = 24 * 1024 * 1024
"""Of the arguments of all fields of one level."""
reads_max: Final = 2 * cost_max
"""Lists without `first` may be longer than their cost says."""
read_bytes_max: Final = 64 * 1024 * 1024
values_max: Final = 1_000_000
answer_bytes_max: Final = 32 * 1024 * 1024
errors_max: Final = 100
"""Of one answer; the last one says how many more there were."""

# Of the process.
memory_bytes_max: Final = 1024**3
