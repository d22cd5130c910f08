"""Keeps apart the heartbeats of the Python steps in one task, which has only one saved heartbeat.

The details of the last Python step are saved unchanged. Those of an earlier one are saved with its ID.
"""

from __future__ import annotations

from node.language import codec


def heartbeat_to_save(details: bytes, step: str, *, is_last: bool) -> bytes:
    """Return the encoded value to save for a step's heartbeat."""
    return details if is_last else codec.encode({"merged_step": step, "details": codec.decode(details)})


def own_heartbeat(saved: bytes, step: str, *, is_last: bool) -> bytes | None:
    """Return the details in a saved heartbeat, or None if another step has sent it."""
    value = codec.decode(saved)
    if type(value) is dict and value.keys() == {"merged_step", "details"}:
        return codec.encode(value["details"]) if value["merged_step"] == step else None
    return saved if is_last else None
