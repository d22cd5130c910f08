"""The metered usage of steps, and the running time of nodes."""

from node.coordinator.state.cost.node_time import COUNT_EVERY_S, NodeTimeKey, labels_in, labels_text
from node.coordinator.state.cost.usage import (
    DAY_S,
    Quantities,
    UsageKey,
    UsageRow,
    add_quantities,
    decode_usage,
    encode_usage,
    kind_of,
    per_second,
    sum_usages,
)
