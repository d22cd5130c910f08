"""The `consistency` query parameter, with which a caller chooses between the leader and a replica."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from node.api.requests.query_parameters import IfInvalid, QueryParameter
from node.json_fields import Doc

Consistency = Annotated[
    Literal["strong", "linearizable", "stale"],
    IfInvalid("must be strong (or linearizable) or stale, got {got}"),
    Doc(
        "strong (or linearizable): ask the leader. stale: answer from the replica of the node that is asked, at once; "
        "X-Applied-Index and X-Age-Seconds say how old."
    ),
]

STRONG_ONLY: Final = QueryParameter(
    "consistency",
    Annotated[
        Literal["strong", "linearizable"],
        IfInvalid("must be strong (or linearizable) here, got {got}"),
        Doc("Ask the leader. Without it, in a cluster of several regions, a replica of this region answers."),
    ],
    is_required=False,
)
"""The parameter of a region-local route whose handler does not declare `Consistency`."""
