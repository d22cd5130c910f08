"""Why an attempt waits although workers take its queue and have its labels, for `why`."""

from __future__ import annotations

from typing import NamedTuple


class Lack(NamedTuple):
    """As a `Reason` has them."""

    code: str
    text: str
    to_change: str
    detail: dict[str, object]
