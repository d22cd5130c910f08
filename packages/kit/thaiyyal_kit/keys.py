"""Idempotency keys, which let a server recognize a repeated write, and the errors of such writes."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager

from thaiyyal import ConnectionFailed, StepContext, StepFailed
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.retry_after import with_retry_after
from thaiyyal_kit.sockets import writing


def key_of(ctx: StepContext) -> str:
    """Return the key of a write.

    It includes the step id, because steps dispatched together share an idempotency key.
    """
    return hashlib.sha256(f"{ctx.idempotency_key}\0{ctx.step_id}".encode()).hexdigest()


def kept_s(keys_days: int) -> int:
    if not 1 <= keys_days <= 3650:
        text = f"keys_days is {keys_days}: give a number from 1 to 3650"
        raise ConnectionFailed(text, field="keys_days", retryable=False)
    return keys_days * 86400


def not_begun(error: StepFailed) -> ConnectionFailed:
    """Wrap a failure that occurred before the idempotency key was looked up.

    This error code lets the automatic retries of an in-doubt write continue.
    """
    # A server can be read-only briefly during a failover.
    is_passing = error.retryable or error.code == "read_only"
    return no_effect(ConnectionFailed(f"the write was not started: {error.message}", retryable=is_passing))


@contextmanager
def repeating(what: str, ctx: StepContext) -> Iterator[None]:
    """Handle errors like `writing`, for a repeatable write that stores no idempotency key.

    A rejected retry does not prove that earlier attempts failed, unless it found different content. See `not_begun`.
    """
    try:
        with writing(what):
            yield
    except StepFailed as error:
        stays = error.code in ("already_exists", "invalid_data", "outcome_unknown")
        if ctx.attempt == 1 or stays or isinstance(error, ConnectionFailed):
            raise
        rejected = ConnectionFailed(f"{what} was not repeated: {error.message}", retryable=error.retryable)
        rejected.no_effect = getattr(error, "no_effect", False)
        raise with_retry_after(rejected, error.retry_after_s) from error


def unanswered(reason: object) -> StepFailed:
    text = f"the write was sent and not answered ({reason}): a retry finds out the outcome, and does not write twice"
    return StepFailed(text, code="outcome_unknown")
