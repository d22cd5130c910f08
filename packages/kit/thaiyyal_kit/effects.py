"""Declares that a failed write had no effect, so that it is not in doubt and a retry can get a new idempotency key.

`StepFailed` has no `no_effect` argument before release 0.24.0. The packages therefore set the attribute through this
module. An older node ignores it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from thaiyyal import StepFailed


def no_effect[E: StepFailed](error: E) -> E:
    """Declare that the write was refused or not sent, and return the error."""
    error.no_effect = True
    return error


@contextmanager
def before_write() -> Iterator[None]:
    """Declare that no error of the block has had an effect, because the block does not send the write."""
    try:
        yield
    except StepFailed as error:
        no_effect(error)
        raise
