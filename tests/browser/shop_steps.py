"""The steps of the demo shop."""

from __future__ import annotations

import asyncio
import logging
from typing import Any, Literal

from thaiyyal import StepContext, StepFailed, step_type

log = logging.getLogger(__name__)


@step_type("reserve_stock", effect="write")
async def reserve_stock(order: Any = None, *, seconds: float = 0.1) -> dict[str, Any]:
    """Takes the goods off the shelf."""
    log.info("taking %d lines from the north warehouse", len((order or {}).get("lines", [])))
    await asyncio.sleep(seconds)
    return {"warehouse": "north", "lines": len((order or {}).get("lines", []))}


@step_type("charge_card", effect="write")
async def charge_card(order: Any = None, *, seconds: float = 0.15, ctx: StepContext) -> dict[str, Any]:
    """Refuses cards that have expired."""
    card = str((order or {}).get("card", ""))
    log.info("asking the bank about %s, attempt %d", card, ctx.attempt)
    await asyncio.sleep(seconds)
    if not card.endswith("29"):
        log.error("the bank says no: expired")
        raise StepFailed(f"the card {card or '(none)'} has expired", code="card_expired", no_effect=True)
    return {"charged": (order or {}).get("total", 0), "receipt": f"R-{ctx.idempotency_key[-6:]}"}


@step_type("send_mail", effect="write")
async def send_mail(about: Any = None, *, template: str, seconds: float = 0.05) -> dict[str, Any]:
    """Says that it was sent."""
    await asyncio.sleep(seconds)
    return {"template": template, "sent": True}


@step_type("print_label", effect="pure")
def print_label(name: str, copies: int, size: Literal["A6", "A7"] = "A6", **more: Any) -> str:
    """Writes the label of a parcel.

    Args:
        name: Who gets it.
        copies: One for each box.
    """
    return f"{copies} of {size} for {name}{more.get('note', '')}"


@step_type("render_video", effect="read")
async def render_video(_: Any = None, *, seconds: float = 0.0) -> str:
    """Needs a graphics card."""
    await asyncio.sleep(seconds)
    return "video.mp4"
