"""Health checks for audit streams."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cli.audit.streams import describe_stream_problems, lag_text, qualified_stream_name
from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list
from thaiyyal.api.audit.streams import Stream
from thaiyyal.client import ApiError, Client

lag_warn_s: Final = 900.0  # Matches the alert's threshold.


async def gather(client: Client) -> Sequence[Stream]:
    """Return the audit streams, or none if the caller may not list them."""
    try:
        return await client.audit.streams.list()
    except ApiError:
        return ()


def findings(streams: Sequence[Stream]) -> list[HealthFinding]:
    """Return a warning for each stream that is down or lagging, and one finding for all healthy streams."""
    unhealthy = [each for each in streams if each["state"] == "down" or each["behind_s"] > lag_warn_s]
    healthy = [
        f"{qualified_stream_name(each)} is {each['state']}" for each in streams if each not in unhealthy
    ]
    return [
        *map(_warning, unhealthy),
        *([HealthFinding("audit streams", "ok", abbreviate_list(healthy))] if healthy else []),
    ]


def _warning(stream: Stream) -> HealthFinding:
    name = qualified_stream_name(stream)
    text = "; ".join(
        [f"{name} is {stream['state']}, {lag_text(stream)} behind", *describe_stream_problems(stream)]
    )
    if stream["state"] == "paused":
        advice = f"Resume it with `thaiyyal-node audit streams resume {name}`."
    else:
        advice = (
            f"It catches up automatically while the records are retained. "
            f"See `thaiyyal-node audit streams show {name}`."
        )
    return HealthFinding("audit streams", "warn", text, advice)
