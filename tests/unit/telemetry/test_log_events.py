"""Every log line of the node has constant text, and the name of its event (node/telemetry/logs.py)."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[3]
LEVELS = {"debug", "info", "warning", "error", "exception", "critical"}


def calls() -> Iterator[tuple[str, ast.Call]]:
    """Yield (source location, call) for each logging call, such as `log.info(…)`."""
    for package in ("node", "raft", "gossip"):
        for path in (ROOT / package).rglob("*.py"):
            source = path.read_text()
            if not re.search(r"\blog\s*\.", source):  # Parsing every file would take several seconds.
                continue
            for found in ast.walk(ast.parse(source)):
                if (
                    isinstance(found, ast.Call)
                    and isinstance(found.func, ast.Attribute)
                    and found.func.attr in LEVELS
                    and isinstance(found.func.value, ast.Name)
                    and found.func.value.id == "log"
                ):
                    yield f"{path.relative_to(ROOT)}:{found.lineno}", found


def event_of(call: ast.Call) -> str | None:
    """Return the call's event name, an empty string if it is computed, or None if there is none."""
    extra = next((keyword.value for keyword in call.keywords if keyword.arg == "extra"), None)
    if not isinstance(extra, ast.Dict):
        return None if extra is None else ""
    for key, value in zip(extra.keys, extra.values, strict=True):
        if key is None:
            return ""
        if isinstance(key, ast.Constant) and key.value == "event":
            return str(value.value) if isinstance(value, ast.Constant) else ""
    return None


def test_every_line_names_its_event_and_keeps_values_out_of_its_text() -> None:
    found = list(calls())
    assert len(found) > 80
    nameless = [place for place, call in found if event_of(call) is None]
    assert nameless == [], 'give it extra={"event": "<area>.<what_happened>", …}'
    strange = [
        place for place, call in found if not re.fullmatch(r"([a-z_]+\.[a-z_]+)?", event_of(call) or "")
    ]
    assert strange == []
    assert [place for place, call in found if isinstance(call.args[0], ast.JoinedStr)] == []
