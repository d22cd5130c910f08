"""Derives meters from the results of released package versions that do not report any.

The node does this because workflows stay pinned to the package version that they were registered with. A new package
should call `ctx.meter`, which also covers the steps that fail.
"""

from __future__ import annotations

from typing import Any, Final

_LLM_WITHOUT_METERS: Final = "thaiyyal-llm==1.0.0"


def unreported_meters(pin: str | None, result: Any) -> dict[str, float]:
    """Return the meters that a step of this package version should have reported with this result."""
    tokens = result.get("tokens") if pin == _LLM_WITHOUT_METERS and isinstance(result, dict) else None
    if not isinstance(tokens, dict):
        return {}
    meters = {
        f"llm_{kind}_tokens": tokens[kind]
        for kind in ("input", "output")
        if type(tokens.get(kind)) in (int, float) and tokens[kind] > 0
    }
    return {"llm_tokens": sum(meters.values()), **meters} if meters else {}
