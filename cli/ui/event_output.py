"""Formats the events of an execution as text and as JSON."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from cli.debugging.paused_steps import is_at_breakpoint
from cli.ui.cleanup_output import cleanup_event_text
from cli.ui.text import one_line
from thaiyyal.models import Event


def event_detail_text(event: Event) -> str:
    """Summarize an event's details in a few words."""
    if text := cleanup_event_text(event):
        return one_line(text)
    detail = event.detail
    message = detail.get("message") or detail.get("reason")
    if event.type == "execution_migrated":
        moved = f"version {detail['from_version']} to {detail['to_version']}"
        message = f"{moved}: {message}" if message else moved
    if event.type == "restart_version_set":
        message = f"version {detail['to_version']}" + (f": {message}" if message else "")
    if event.type == "step_continued":
        message = _continued_note(detail) + (f": {message}" if message else "")
    if message:
        return one_line(str(message))
    if event.type == "update_accepted":
        return one_line(str(detail["name"]) + (f" by {detail['by']}" if detail.get("by") else ""))
    if event.type == "step_waiting":
        return _waiting_note(event)
    if event.type == "loop_progress":
        failed = f", {detail['failed']:,} failed" if detail.get("failed") else ""
        return f"{detail['done']:,} of {detail['items']:,} items{failed}"
    if event.type == "decision_counted":
        missing = f", {detail['missing']} more needed" if detail["missing"] else ""
        decision = (
            f"chose {detail['choice']}"
            if "choice" in detail
            else "agreed"
            if detail["approved"]
            else "refused"
        )
        return f"{detail['by']} {decision}{missing}"
    if event.type.startswith("question_"):
        parties = [f"{word} {detail[word]}" for word in ("by", "to") if word in detail]
        return one_line(" ".join(parties)) or f"number {detail['count']}"
    if event.attempt is not None and event.attempt > 1:
        return f"attempt {event.attempt}"
    return ""


def _continued_note(detail: Mapping[str, Any]) -> str:
    by = f" by {detail['by']}" if detail.get("by") else ""
    if detail.get("ended"):
        return f"breakpoint {detail['breakpoint']} {detail['ended']}{by}"
    if detail.get("skipped"):
        return f"skipped{by}"
    return f"resumed{by}" + (", with an edited input" if detail.get("edited") else "")


def _waiting_note(event: Event) -> str:
    until = event.detail.get("until")
    if is_at_breakpoint(waits_for := event.detail.get("waits_for")):
        ends = f", until {datetime.fromtimestamp(until, UTC):%F %T} UTC" if until else ""
        return f"held at {waits_for}{ends}"
    if isinstance(until, int | float):
        seconds = until - datetime.fromisoformat(event.time).timestamp()
        return (
            f"for {seconds:.1f} s"
            if seconds < 60
            else f"until {datetime.fromtimestamp(until, UTC):%F %T} UTC"
        )
    return str(event.detail.get("waits_for") or "")


def event_line(event: Event) -> str:
    """Format an event on one line, for output that is not a terminal."""
    step = event.step or ""
    if event.path:
        step += "".join(f"[{index}]" for index in event.path)
    parts = [event.time, event.type, step, event_detail_text(event)]
    return "  ".join(part for part in parts if part)


def event_object(event: Event) -> dict[str, Any]:
    """Convert an event for `--json`, omitting empty fields."""
    return {name: value for name, value in asdict(event).items() if value not in (None, (), {})}
