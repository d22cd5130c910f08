"""The policy fields whose values a workflow function can compute, and the checks of those values.

The definition lists only the names of the computed fields. Their values travel beside a call's arguments, so a replay
does not compare them. node/language/policies/policy.py checks the same ranges again.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

COMPUTABLE: Final = ("timeout_s", "schedule_to_start_s", "heartbeat_s", "retry", "queue", "priority")
"""The fields that no access rule, placement rule or limit depends on."""

_SECONDS: Final = 0.0, 366 * 86_400.0
_RANGES: Final[Mapping[str, tuple[float, float]]] = {  # Integer bounds require a whole number.
    **dict.fromkeys(("timeout_s", "schedule_to_start_s", "heartbeat_s"), _SECONDS),
    "priority": (0, 9),
    "retry.max_attempts": (1, 1_000_000),
    **dict.fromkeys(("retry.initial_interval_s", "retry.max_interval_s"), _SECONDS),
    "retry.multiplier": (1.0, 1000.0),
    "retry.jitter": (0.0, 1.0),
}
chars_max: Final = 4000
"""The maximum length of the computed values of one call, as JSON."""


def computed_text(values: Mapping[str, Any]) -> str:
    """Return computed policy values as JSON. Raises `ValueError` if one is invalid. None selects the default."""
    for name, value in values.items():
        _check(name, value)
    if len(text := json.dumps(values)) > chars_max:
        raise ValueError(f"the computed values of the policy have more than {chars_max} characters")
    return text


def _check(path: str, value: Any) -> None:
    if path == "retry.non_retryable":
        is_valid = isinstance(value, list) and all(isinstance(each, str) for each in value)
        expected = "a list of error codes"
    elif path == "queue":
        is_valid = value is None or (isinstance(value, str) and 0 < len(value) <= 200 and value.isprintable())
        expected = "a string of 1 to 200 printable characters"
    elif path == "retry":
        for name, each in value.items() if isinstance(value, dict) else ():
            _check(f"retry.{name}", each)
        is_valid, expected = value is None or isinstance(value, dict), 'a dict such as {"max_attempts": 3}'
    elif path in _RANGES:
        low, high = _RANGES[path]
        is_number = isinstance(value, int | type(low)) and not isinstance(value, bool)
        is_valid = value is None or (is_number and low <= value <= high)
        expected = f"a {'whole ' * isinstance(low, int)}number from {low:.0f} to {high:.0f}"
    else:
        raise ValueError(f"the policy has no field {path[:100]}")
    if not is_valid:
        raise ValueError(f"the policy's {path} must be {expected}, not {value!r:.100}")
