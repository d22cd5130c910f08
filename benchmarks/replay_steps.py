"""The Python step of the order workflow in `benchmarks/features/replay.py`."""

from __future__ import annotations

from typing import Any

from thaiyyal import step_type


@step_type("discounted", effect="pure")
def discounted(*, total: float, above: float) -> dict[str, Any]:
    return {"total": round(total * 0.8, 2) if total > above else total}
