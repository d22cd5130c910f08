"""Formats names, times, sizes and values as plain text, and removes control characters from untrusted text."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from thaiyyal.files import File, in_json
lazy from thaiyyal.models import Execution, ExecutionSummary, Usage

# Times less than this far ahead show seconds.
_seconds_shown_s: Final = 300


def is_unicode_output() -> bool:
    """Return whether standard output can represent every character."""
    return (sys.stdout.encoding or "utf-8").lower().startswith("utf")


def json_text(value: Any, *, indent: int | None = None, file: Callable[[Any], Any] = in_json) -> str:
    """Serialize to JSON, converting files with `file`. Non-ASCII is escaped if standard output is not Unicode."""
    return json.dumps(value, ensure_ascii=not is_unicode_output(), indent=indent, default=file)


_CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f]+")


def strip_control_chars(text: str) -> str:
    """Replace control characters in untrusted text with spaces, so that it cannot manipulate the terminal."""
    return _CONTROLS.sub(" ", text)


def one_line(text: str) -> str:
    """Replace control characters, line breaks and tabs with spaces."""
    return " ".join(strip_control_chars(text).splitlines()).replace("\t", " ")


def abbreviate_list(names: Iterable[str]) -> str:
    """Format distinct names as `A, B, C and 9 more`."""
    unique = list(dict.fromkeys(name or "(unnamed)" for name in names))
    return ", ".join(unique[:3]) + (f" and {len(unique) - 3} more" if len(unique) > 3 else "")


def age_text(moment: str | None, now: datetime | None = None) -> str:
    """Format an RFC 3339 timestamp as an age, such as `12 s ago`."""
    if moment is None:
        return ""
    seconds = max(0.0, ((now or datetime.now(UTC)) - datetime.fromisoformat(moment)).total_seconds())
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{seconds / size:.0f} {unit} ago"
    return f"{seconds:.0f} s ago"


def range_text(earliest: str, latest: str, now: datetime | None = None) -> str:
    """Format two RFC 3339 timestamps as a local time range, such as `14:05 to 14:20`.

    Seconds are included if the range ends soon, and the date if it is on another day.
    """
    now = (now or datetime.now(UTC)).astimezone()
    first, last = datetime.fromisoformat(earliest).astimezone(), datetime.fromisoformat(latest).astimezone()
    clock = "%H:%M:%S" if (last - now).total_seconds() < _seconds_shown_s else "%H:%M"
    begins = first.strftime(clock if first.date() == now.date() else f"%Y-%m-%d {clock}")
    ends = last.strftime(clock if last.date() == first.date() else f"%Y-%m-%d {clock}")
    return f"about {begins}" if begins.endswith(ends) else f"{begins} to {ends}"


def duration_text(started: str | None, finished: str | None) -> str:
    """Format the time between two RFC 3339 timestamps, such as `1.25 s`. `finished` defaults to now."""
    if not started:
        return ""
    end = datetime.fromisoformat(finished) if finished else datetime.now(UTC)
    return _seconds_text(max(0.0, (end - datetime.fromisoformat(started)).total_seconds()))


def execution_duration_text(execution: Execution | ExecutionSummary) -> str:
    """Format an execution's duration. If it is still running, format the time since its acceptance."""
    if execution.duration_s is None:
        return duration_text(execution.created_at, execution.finished_at)
    return _seconds_text(execution.duration_s)


def _seconds_text(seconds: float) -> str:
    if seconds < 60:
        return f"{seconds:.3f} s" if seconds < 10 else f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours} h {minutes} min" if hours else f"{minutes} min {rest} s"


def count_text(count: int, noun: str) -> str:
    """Format a count with its noun, such as `1 execution` or `1,200 executions`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def value_text(value: Any, *, width: int = 100) -> str:
    """Format a value as one line of JSON, truncated to `width`."""
    text = json_text(value, file=_file_preview)
    return text if len(text) <= width else f"{text[: width - 1]}…"


def heartbeat_text(at: str, details: Any, *, width: int = 100) -> str:
    """Format a running step's latest heartbeat on one line. `at` is its time, as the API returns it."""
    text = f"heartbeat at {at[11:19]} UTC"
    return text if details is None else f"{text}: {value_text(details, width=width)}"


def _file_preview(value: Any) -> dict[str, str]:
    """Return the JSON form of a file, shortened to its first bytes and its size."""
    shown = in_json(File(value[:24], value.type, value.name))
    if len(value) > 24:
        shown["$bytes"] += f"… ({size_text(len(value))})"
    return shown


def usage_text(usage: Usage) -> str:
    """Format an execution's resource usage on one line."""
    parts = [f"{usage.wall_s:.3f} s", f"CPU {usage.cpu_s:.3f} s"]
    if usage.memory_peak_bytes:
        parts.append(f"memory {size_text(usage.memory_peak_bytes)}")
    parts.append(f"in {size_text(usage.bytes_in)}, out {size_text(usage.bytes_out)}")
    if usage.calls:
        parts.append(f"{usage.calls} calls")
    if usage.meters:
        parts.append(meters_text(usage.meters))
    return "  ".join(parts)


def meters_text(meters: Mapping[str, float]) -> str:
    """Format meter totals, such as `1834 llm_tokens, 0.5 pages`."""
    return ", ".join(f"{amount:.15g} {name}" for name, amount in meters.items())


def size_text(size: float) -> str:
    """Format a byte count in binary units."""
    for unit in ("bytes", "KiB", "MiB"):
        if size < 1024:
            return f"{size:.0f} {unit}" if unit == "bytes" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} GiB"


def result_text(value: Any) -> str:
    text = json_text(value, file=_file_preview)
    return text if len(text) <= 200 else "\n" + json_text(value, indent=2, file=_file_preview)
