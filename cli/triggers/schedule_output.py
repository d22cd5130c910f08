"""Formats scheduled times and their outcomes. Times stay in the schedule's zone, as the API returns them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from rich.text import Text

from cli.ui.statuses import COLOURS
from cli.ui.text import age_text
from thaiyyal.api.triggers.schedules import Schedule, ScheduledTime, ScheduleLogEntry

_COLOURS = {**COLOURS, "missed": "red", "refused": "red"}


def clock_text(time: str) -> str:
    """Format a timestamp as wall-clock time in its own offset, such as `Fri 2026-12-25 02:00`."""
    moment = datetime.fromisoformat(time)
    return f"{moment:%a %F %H:%M:%S}" if moment.second else f"{moment:%a %F %H:%M}"


def scheduled_time_rows(scheduled_times: Sequence[ScheduledTime]) -> list[tuple[str, str]]:
    """Return a row for each scheduled time, noting if it is skipped, moved, or follows a clock change."""
    rows = []
    for before, scheduled in zip((None, *scheduled_times), scheduled_times, strict=False):
        texts = [
            f"skipped: {scheduled.closed}" if scheduled.closed else "",
            f"moved {scheduled.moved}" if scheduled.moved else "",
            scheduled.note,
        ]
        if before is not None and not (scheduled.note or before.note):
            texts.append(_clock_change(before.time, scheduled.time))
        if scheduled.starts_at is not None and not scheduled.moved and not scheduled.closed:
            texts.append(f"starts at {datetime.fromisoformat(scheduled.starts_at):%H:%M:%S}")
        rows.append((clock_text(scheduled.time), "; ".join(filter(None, texts))))
    return rows


def next_text(scheduled_times: Sequence[ScheduledTime]) -> str:
    """Describe the first time, as in `next: Tue 2027-01-05 02:00 (skipped: Epiphany)`. Empty if there is none."""
    if not scheduled_times:
        return ""
    [(time, detail)] = scheduled_time_rows(scheduled_times[:1])
    return f"next: {time} ({detail})" if detail else f"next: {time}"


def _clock_change(before: str, after: str) -> str:
    """Describe a change of UTC offset between two times, which explains why runs shift in other zones."""
    offsets = [datetime.fromisoformat(time).utcoffset() or timedelta() for time in (before, after)]
    minutes = round((offsets[1] - offsets[0]).total_seconds() / 60)
    if not minutes:
        return ""
    size = f"{abs(minutes) // 60} h" if minutes % 60 == 0 else f"{abs(minutes)} min"
    return f"clocks moved {'forward' if minutes > 0 else 'back'} {size}"


def action_text(definition: Mapping[str, Any]) -> str:
    """Return the verb for what a trigger does with its workflow."""
    return f"sends the signal {definition['signal']['name']} to" if "signal" in definition else "starts"


def decision_rows(decisions: Iterable[ScheduleLogEntry]) -> list[tuple[str, Text, str]]:
    """Return rows of (scheduled time, outcome, reason). A repeated decision shows its last time and a count."""
    rows = []
    for line in decisions:
        what, texts = line.what, [line.reason]
        if line.count > 1:
            what += f" ×{line.count}"
            texts = [f"since {clock_text(line.time)}: {line.reason}"]
        if line.execution_id is not None:
            status = "execution" if what in ("joined", "signalled") else line.status or "running"
            texts = [f"{status} {line.execution_id}", line.reason]
            texts += [f"by {line.by}"] if line.by and line.backfill is None else []
            texts += ["a backfill"] if line.backfill is not None else []
        elif line.delivery is not None:
            texts.append(f"delivery {line.delivery}")
        colour = _COLOURS.get(line.status or line.what, "")
        rows.append(
            (clock_text(line.until or line.time), Text(what, style=colour), ", ".join(filter(None, texts)))
        )
    return rows


def recovery_hints(schedule: Schedule, decisions: Sequence[ScheduleLogEntry]) -> list[str]:
    """Suggest commands for a schedule whose latest decision went wrong, or whose waiting run blocks it."""
    newest = decisions[0]
    started = next((each for each in decisions if each.what == "started"), None)
    if schedule.waiting and started is not None and started.status is None:
        return [f"see what the current run is waiting for: thaiyyal-node why {started.execution_id}"]
    refused = next((each.execution_id for each in decisions if each.what == "refused"), None)
    if refused is not None and all(each.delivery != refused for each in decisions):
        return [
            f"see the rejected message: thaiyyal-node executions show {refused}",
            f"after you fix the schedule or workflow, replay it: thaiyyal-node schedules run {schedule.name} "
            f"--delivery {refused}",
        ]
    if newest.status == "failed":
        run = newest.execution_id
        return [
            f"see why it failed: thaiyyal-node executions show {run}",
            f"retry it: thaiyyal-node executions retry {run}",
        ]
    again = f"thaiyyal-node schedules run {schedule.name}"
    if newest.delivery is not None and newest.execution_id is None:
        return [f"run this delivery now: {again} --delivery {newest.delivery}"]
    if newest.what == "missed":
        time = (newest.until or newest.time)[:19].removesuffix(":00")
        return [f"start the missed run now: {again} --time {time}"]
    return []


def last_text(schedule: Schedule) -> str:
    """Describe the latest decision, such as `completed 3 h ago`."""
    without, run = schedule.last_without_run, schedule.last_run
    if without is not None:
        return f"{without.what} {age_text(without.until or without.time)}"
    if run is None:
        return ""
    return f"{run.status} {age_text(run.ended_at)}" if run.ended_at else f"started {age_text(run.time)}"


def time_until_text(time: str, now: datetime) -> str:
    """Return a relative time such as `in 3 h`, which is the same in every zone."""
    seconds = (datetime.fromisoformat(time) - now).total_seconds()
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"in {seconds / size:.0f} {unit}"
    return f"in {seconds:.0f} s" if seconds >= 1 else "now"


def starts_text(scheduled_times: Sequence[ScheduledTime], now: datetime) -> str:
    """Return when the next run may start: `in 3 h`, or `in 3 h (closed)` if it will be skipped.

    The result is empty if there is no next run.
    """
    if not scheduled_times:
        return ""
    text = time_until_text(scheduled_times[0].starts_at or scheduled_times[0].time, now)
    return f"{text} (closed)" if scheduled_times[0].closed else text


def backlog_text(schedule: Schedule) -> str:
    """Describe the backlog of a schedule. Return an empty string if it has none."""
    if not schedule.backlog:
        return ""
    runs = "1 run starts" if schedule.backlog == 1 else f"{schedule.backlog} runs start"
    return f"backlog: {runs} {'after `resume`' if schedule.paused else 'in order of arrival'}"


def pause_text(paused: Mapping[str, str]) -> str:
    """Describe who paused a trigger, when and why."""
    reason = f": {paused['reason']}" if paused["reason"] else ""
    return f"paused by {paused['by']} {age_text(paused['since'])}{reason}"


def schedule_status_lines(schedule: Schedule) -> list[str]:
    """Return one sentence for each notable condition: paused, at risk, failing, backlogged or waiting."""
    lines = []
    if schedule.paused is not None:
        lines.append(pause_text(schedule.paused))
    if schedule.at_risk:
        lines.append(f"at risk: {schedule.at_risk}")
    if schedule.failures:
        lines.append(
            "the last run failed" if schedule.failures == 1 else f"the last {schedule.failures} runs failed"
        )
    if schedule.backlog:
        lines.append(backlog_text(schedule))
    if waiting := schedule.waiting - schedule.backlog:
        lines.append(f"{waiting} {'run is' if waiting == 1 else 'runs are'} waiting")
    return lines
