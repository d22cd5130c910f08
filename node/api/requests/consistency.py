"""The `consistency` query parameter, with which a caller chooses between the leader and a replica."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from node.api.requests.query_parameters import IfInvalid, QueryParameter
from node.schema.json_fields import Doc

Consistency = Annotated[
    Literal["strong", "linearizable", "stale"],
    IfInvalid("must be strong (or linearizable) or stale, got {got}"),
    Doc(
        "`strong` (or `linearizable`) reads from the leader. `stale` reads immediately from this node's "
        "replica; the X-Applied-Index and X-Age-Seconds headers show how old the data is."
    ),
]

STRONG_ONLY: Final = QueryParameter(
    "consistency",
    Annotated[
        Literal["strong", "linearizable"],
        IfInvalid("must be strong (or linearizable) here, got {got}"),
        Doc(
            "Read from the leader. By default, a multi-region cluster reads from a replica in the local region."
        ),
    ],
    is_required=False,
)
"""The parameter of a region-local route whose handler does not declare `Consistency`."""
