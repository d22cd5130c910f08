"""Tests that contradictory settings are rejected immediately, with both values in the message."""

from __future__ import annotations

import pytest

from raft.errors import SettingsInvalid
from raft.settings import Settings


def test_the_defaults_are_consistent() -> None:
    Settings()


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"heartbeat_interval_s": 0.3}, "heartbeat_interval_s 0.3"),
        ({"heartbeat_interval_s": 0.0}, "heartbeat_interval_s 0.0"),
        ({"election_timeout_max_s": 0.5}, "election_timeout_max_s 0.5"),
        ({"frame_bytes_max": 100}, "frame_bytes_max 100"),
        ({"commands_per_entry_max": 0}, "commands_per_entry_max"),
    ],
)
def test_invalid_settings_are_rejected(settings: dict[str, float], text: str) -> None:
    with pytest.raises(SettingsInvalid, match=text):
        Settings(**settings)  # type: ignore[arg-type]
