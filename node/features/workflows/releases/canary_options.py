"""Validates the canary release options in a request body."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated, Final

from msgspec import Meta

from node.api.responses.problems import invalid_value
from node.coordinator.state.resources.releases import SHARE_SCALE, ReleaseTerms
from node.features.workflows.releases.table import release_s_max, release_steps_max

CanaryShares = Annotated[
    tuple[Annotated[float, Meta(ge=0.01, le=100)], ...], Meta(max_length=release_steps_max)
]
CanaryInterval = Annotated[float, Meta(ge=1, le=release_s_max)]
CanarySampleMin = Annotated[int, Meta(ge=1, le=1_000_000_000)]
ByKey = Annotated[str, Meta(max_length=200)]

_KEY: Final = re.compile(r'inputs(?:\.[A-Za-z_][A-Za-z0-9_]*|\["[\w :-]+"\])+')


def parse_canary_options(
    steps: Sequence[float],
    every_s: float,
    judged_min: int,
    by_key: str | None,
    *,
    s_max: float = release_s_max,
) -> ReleaseTerms:
    """Validate and convert canary options, or raise `ApiError`. `steps` are percentages; 100 follows the last."""
    shares = [round(step * 100) for step in steps]
    if any(one >= other for one, other in pairwise(shares)):
        raise invalid_value("steps", "each percentage must be higher than the previous one, as in 5, 25, 100")
    if SHARE_SCALE not in shares:
        shares.append(SHARE_SCALE)
    if len(shares) > release_steps_max:
        raise invalid_value(
            "steps", f"must have at most {release_steps_max} entries, including the last one, which is 100"
        )
    if len(shares) * every_s > s_max:
        days = len(shares) * every_s / 86_400
        raise invalid_value(
            "every_s", f"{len(shares)} steps would take {days:g} days (limit: {s_max / 86_400:g})"
        )
    if by_key and not _KEY.fullmatch(by_key):
        raise invalid_value(
            "by_key",
            'must name an input, such as inputs.customer, inputs.order.shop or inputs["customer-id"]',
        )
    return ReleaseTerms(tuple(shares), every_s, judged_min, by_key or "")
