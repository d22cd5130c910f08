"""Health checks for the audit log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from cli.common.time_options import datetime_from_ms
from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list

disk_warn_fraction: Final = 0.5
lost_warn_period: Final = timedelta(days=7)
_RETRY_ADVICE: Final = "The cluster keeps working, and retries automatically (docs/security/audit-log.md)."


def findings(status: Mapping[str, Any] | None, now: datetime) -> list[HealthFinding]:
    """Return the findings for an `audit status` response, or none if the caller may not see the full status."""
    if status is None or status["disk"] is None:
        return []
    found = [_check_disk_space(status, now)]
    if archive := status["archive"]:
        behind = (
            f"is missing {archive['behind']} finalized records" if archive["behind"] else "has every segment"
        )
        found.append(_check_destination("audit archive", archive, f"{archive['address']} {behind}"))
    if stamps := status["stamps"]:
        at = status["outside_time"]
        last = f"the latest is from {datetime_from_ms(at):%F %T} UTC" if at else "there is none yet"
        found.append(_check_destination("outside time", stamps, f"{last}, from {stamps['address']}"))
    return found


def _check_destination(check: str, part: Mapping[str, Any], text: str) -> HealthFinding:
    if part["problem"]:
        return HealthFinding(check, "warn", f"{text}: {part['problem']}", _RETRY_ADVICE)
    return HealthFinding(check, "ok", text)


def _check_disk_space(status: Mapping[str, Any], now: datetime) -> HealthFinding:
    disk, has_archive = status["disk"], status["archive"] is not None
    if disk["problem"]:
        return HealthFinding("audit log", "warn", disk["problem"], _RETRY_ADVICE)
    text = f"{disk_text(disk['bytes'])} of {disk_text(disk['bytes_max'])} used"
    if disk["reaches_s"] is not None and not has_archive:
        is_short = disk["reaches_s"] < disk["keep_s"]
        reach = span_text(min(disk["reaches_s"], disk["keep_s"]))
        text += f"; without an archive it covers {reach}" + " at the last day's rate" * is_short
    if status["gone"]:
        text += f"; records {ranges_text(status['gone'])} are missing"
    if disk["unarchived_bytes"] < disk["bytes_max"] * disk_warn_fraction:
        if disk["lost_at"] is not None and now - datetime_from_ms(disk["lost_at"]) < lost_warn_period:
            advice = "If you have the missing files, copy them to `audit` in each voter's data directory, and restart."
            return HealthFinding(
                "audit log",
                "warn",
                f"{text}, most recently lost on {datetime_from_ms(disk['lost_at']):%F}",
                advice,
            )
        return HealthFinding("audit log", "ok", text)
    first = "Fix the archive" if has_archive else "Start the voters with `--audit-archive`"
    return HealthFinding(
        "audit log",
        "warn",
        f"{text}; {disk_text(disk['unarchived_bytes'])} is not archived",
        "A full disk rejects starts, and at a limit of `--audit-disk` the oldest records are deleted. "
        f"{first}, or add space.",
    )


def ranges_text(ranges: Sequence[Sequence[int]]) -> str:
    """Format record ranges, such as `1 to 800, 951 to 960`."""
    return abbreviate_list([f"{first} to {last}" for first, last in ranges])


def disk_text(size: float) -> str:
    """Format a size in the decimal units that `--audit-disk` uses."""
    for unit, name in ((10**12, "TB"), (10**9, "GB"), (10**6, "MB"), (10**3, "kB")):
        if size >= unit:
            return f"{size / unit:.1f}".removesuffix(".0") + f" {name}"
    return f"{size:.0f} bytes"


def span_text(seconds: float) -> str:
    """Format a duration, rounded to one unit."""
    if seconds > 100 * 365 * 86_400:
        return "over 100 years"
    for unit, name in ((365 * 86_400, "years"), (86_400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {name}"
    return f"{seconds:.0f} s"
