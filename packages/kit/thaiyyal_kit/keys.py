"""By what a server recognises a write that it has had before."""

from __future__ import annotations

import hashlib

from thaiyyal import ConnectionFailed, StepContext, StepFailed


def key_of(ctx: StepContext) -> str:
    """Steps that are handed out together have one idempotency key, so the step's id is part of it."""
    return hashlib.sha256(f"{ctx.idempotency_key}\0{ctx.step_id}".encode()).hexdigest()


def kept_s(keys_days: int) -> int:
    if not 1 <= keys_days <= 3650:
        text = f"keys_days is {keys_days}: give a number from 1 to 3650"
        raise ConnectionFailed(text, field="keys_days", retryable=False)
    return keys_days * 86400


def unanswered(reason: object) -> StepFailed:
    text = (
        f"the write was sent and not answered ({reason}): another attempt finds out, and does nothing twice"
    )
    return StepFailed(text, code="outcome_unknown")
