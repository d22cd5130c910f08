"""`packages` beside `nodes`: the versions that a workflow runs with, as `{"thaiyyal-postgres": "1.0.0"}`."""

from __future__ import annotations

import json


def pins_in(definition: bytes) -> tuple[str, ...]:
    """Those of a definition that has loaded, as `name==version`."""
    written = json.loads(definition).get("packages") if b'"packages"' in definition else None
    return (
        tuple(f"{name}=={version}" for name, version in written.items()) if isinstance(written, dict) else ()
    )
