"""Prints results: tables, progress and colours on a terminal, plain lines elsewhere, and JSON for programs.

Results go to standard output. Progress and notes go to standard error.

Long lines are left for the terminal to wrap, so that commands, links and ids can be copied intact. Only prose in table
cells is wrapped here, at word boundaries.
"""

from __future__ import annotations

import json
import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any, Final

import click
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderResult
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from cli.debugging.paused_steps import is_at_breakpoint, steps_at_breakpoints
from cli.ui.cleanup_output import cleanup_event_text, cleanup_lines
from cli.ui.hints import with_node
from thaiyyal.client import TERMINAL, Event, Execution, ExecutionSummary, Step, Usage
from thaiyyal.files import File, in_json

COLOURS: Final = {
    "completed": "green",
    "failed": "red",
    "terminated": "red",
    "outcome_unknown": "red",
    "cancelled": "yellow",
    "cancelling": "yellow",
    "running": "cyan",
    "waiting": "blue",
    "paused": "blue",
    "skipped": "bright_black",
    "pending": "bright_black",
    "queued": "bright_black",
}
SYMBOLS: Final = {
    "completed": "✓",
    "failed": "✗",
    "outcome_unknown": "?",
    "cancelled": "■",
    "running": "▶",
    "waiting": "◷",
    "skipped": "–",
}
# The most steps on screen. A longer workflow shows its active steps first.
_shown_steps_max: Final = 24
# Times less than this far ahead show seconds.
_seconds_shown_s: Final = 300
ITEMS_MAX: Final = 20
"""The most calls, or loop items of one step, in a summarized table of steps."""
# The table width for files and pipes.
_plain_width: Final = 160
# Control characters that JSON does not escape, and that some terminals interpret.
_C1_CONTROLS: Final = re.compile("[\x80-\x9f]")


class _Console(Console):
    """A console that treats all text literally, so that user content is never parsed as markup."""

    def __init__(self, **options: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **options)

    def on_broken_pipe(self) -> None:
        """Raise the error for main.py to handle. By default, Rich would exit with status 1."""
        raise BrokenPipeError


def out_console() -> Console:
    """Return a console for standard output."""
    width = None if sys.stdout.isatty() else _plain_width
    return _Console(soft_wrap=True, width=width)


def err_console() -> Console:
    """Return a console for standard error."""
    return _Console(stderr=True, soft_wrap=True)


def live_console(*, stderr: bool = False) -> Console:
    """Return a console for displays that are redrawn in place, whose lines are cropped to fit the screen."""
    return _Console(stderr=stderr)


def print_json(document: Any) -> None:
    """Print a JSON document, indented on a terminal and on one line elsewhere."""
    print_json_line(document, indent=2 if sys.stdout.isatty() else None)


def print_json_line(document: Any, *, indent: int | None = None) -> None:
    """Print a JSON document, on one line unless `indent` is given."""
    click.echo(printable_json(document, indent=indent))


def printable_json(document: Any, *, indent: int | None = None) -> str:
    """Serialize to JSON, escaping every character that a terminal could interpret."""
    text = json_text(document, indent=indent)
    return text if text.isascii() else _C1_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def is_unicode_output() -> bool:
    """Return whether standard output can represent every character."""
    return (sys.stdout.encoding or "utf-8").lower().startswith("utf")


def json_text(value: Any, *, indent: int | None = None, file: Callable[[Any], Any] = in_json) -> str:
    """Serialize to JSON, converting files with `file`. Non-ASCII is escaped if standard output is not Unicode."""
    return json.dumps(value, ensure_ascii=not is_unicode_output(), indent=indent, default=file)


def note(text: str) -> None:
    """Print a note on standard error. Commands in it are adjusted to call the current node."""
    err_console().print(with_node(text))


def report_result(text: str, document: Any, *, as_json: bool) -> None:
    """Report a change: print `text` as a note, or the updated object if `as_json` is set."""
    if as_json:
        print_json(document)
    else:
        note(text)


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


def status_text(status: str) -> Text:
    """Return the status styled with its colour."""
    return Text(status, style=COLOURS.get(status, ""))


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


class _MinWidthTable(Table):
    """A table that never shrinks below `needed_width`. On a narrower screen, the terminal wraps its rows."""

    needed_width: int = 0

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        width = max(options.max_width, self.needed_width)
        spare = width - self.needed_width
        for column in self.columns:
            if column.overflow == "ellipsis":  # Otherwise Rich shrinks all columns equally.
                least = column.min_width or 0
                column.max_width = least + spare
                spare -= min(spare, max(0, max(map(cell_len, map(str, column.cells)), default=0) - least))
        yield from super().__rich_console__(console, options.update(width=width))


def plain_table(
    headings: Sequence[str],
    rows: Iterable[Sequence[Any]],
    *,
    title: str | None = None,
    width: int | None = None,
    drops: Sequence[str] = (),
    whole: Collection[str] = (),
) -> Table:
    """Return a table without borders.

    If it does not fit in `width`, the columns in `drops` are omitted: first those without information, then in the
    given order. The `_TRUNCATED_COLUMNS` may be shortened unless they are in `whole`.
    """
    table = _MinWidthTable(title=title, title_justify="left", box=None, pad_edge=False, header_style="bold")
    lines = [[cell if isinstance(cell, Text) else one_line(str(cell)) for cell in row] for row in rows]
    widths = [_min_column_width(heading, lines, position, whole) for position, heading in enumerate(headings)]
    if width is not None:
        visible = _columns_that_fit(headings, lines, widths, width, drops)
        headings = [headings[position] for position in visible]
        widths = [widths[position] for position in visible]
        lines = [[line[position] for position in visible] for line in lines]
    for heading, least in zip(headings, widths, strict=True):
        if heading in _TRUNCATED_COLUMNS and heading not in whole:
            table.add_column(heading, no_wrap=True, overflow="ellipsis", min_width=least)
            continue
        if heading in _WRAPPED_COLUMNS:
            table.add_column(heading, overflow="fold", min_width=least)
            continue
        right = heading in ("STEPS", "SEQ", "ATTEMPT", "VERSION")
        table.add_column(heading, justify="right" if right else "left", no_wrap=True, min_width=least)
    table.needed_width = sum(widths) + _GAP * (len(widths) - 1)
    for line in lines:
        table.add_row(*line)
    return table


# Columns of prose, which wrap on a narrow screen.
_WRAPPED_COLUMNS: Final = frozenset(("DETAIL", "ABOUT"))
_wrapped_width_min: Final = 24
# Columns that may be truncated on a narrow screen. All others are shown in full.
_TRUNCATED_COLUMNS: Final = frozenset(("RESULT", "ERROR", "VALUE", "NAME"))
_cut_width_min: Final = 12
_GAP: Final = 2  # between columns
# Matches a command or a path with spaces, which must not be wrapped because users copy it.
_COPYABLE: Final = re.compile(r"(?<!\S)`?(?:thaiyyal-node |[.~]{0,2}/\S.* )")


def _min_column_width(
    heading: str, lines: Sequence[Sequence[str | Text]], position: int, whole: Collection[str]
) -> int:
    widest = max([len(heading), *(cell_len(str(line[position])) for line in lines)])
    if heading in _TRUNCATED_COLUMNS and heading not in whole:
        return min(widest, _cut_width_min)
    if heading not in _WRAPPED_COLUMNS:
        return widest
    sentences = [str(line[position]) for line in lines]
    whole_ones = [cell_len(text) for text in sentences if _COPYABLE.search(text)]
    words = [cell_len(word) for text in sentences for word in text.split()]
    return max(min(widest, _wrapped_width_min), *whole_ones, *words, 0)


def _columns_that_fit(
    headings: Sequence[str],
    lines: Sequence[Sequence[str | Text]],
    widths: Sequence[int],
    width: int,
    drops: Sequence[str],
) -> list[int]:
    """Return the indexes of the columns to show."""
    visible = dict(zip(headings, widths, strict=True))
    uninformative = [
        heading
        for heading in drops
        if heading in visible and all(str(line[headings.index(heading)]) in ("", "all") for line in lines)
    ]
    for heading in (*uninformative, *drops):
        if sum(visible.values()) + _GAP * (len(visible) - 1) <= width:
            break
        visible.pop(heading, None)
    return [position for position, heading in enumerate(headings) if heading in visible]


def print_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[Any]],
    *,
    drops: Sequence[str] = (),
    whole: Collection[str] = (),
) -> None:
    """Print a table on a terminal. Elsewhere, print tab-separated rows without a header, for `cut` and `awk`."""
    if sys.stdout.isatty():
        console = out_console()
        console.print(plain_table(headings, rows, width=console.width, drops=drops, whole=whole))
        return
    for row in rows:
        click.echo("\t".join(one_line(str(cell)) for cell in row))


class StepCount:
    """Counts the steps that have run and their loop iterations, from events or from an execution's steps."""

    def __init__(self, steps: Iterable[Step] = ()) -> None:
        self.reset(steps)

    def reset(self, steps: Iterable[Step] = ()) -> None:
        """Start to count for another execution."""
        self.restarted_as = ""  # The successor that the events have named.
        self._ran: set[str] = set()
        self._failed: set[str] = set()
        self._loop_runs: Counter[str] = Counter()
        # Steps outside loops, or in summarized loops whose iterations are not counted.
        self._outside: set[str] = set()
        self._is_in_handler = False
        for step in steps:
            if step.status == "completed":
                self._add(step.id, () if step.phase else step.path)
            elif step.status in ("failed", "outcome_unknown"):
                self._failed.add(step.id)

    def update(self, event: Event) -> None:
        """Update the counts from an event."""
        if event.step is not None and event.type in ("step_completed", "dead_letter_resolved"):
            self._add(event.step, () if self._is_in_handler else event.path)
        elif event.type == "execution_restarted":
            self.restarted_as = event.detail["restarted_as"]
        elif event.type.startswith(("compensation_", "finally_")):
            self._is_in_handler = event.type.endswith("_started")
        elif event.step is not None and event.type == "step_failed":
            self._failed.add(event.step)
        elif event.type == "loop_progress" and event.detail["done"]:
            for step in event.detail["steps"]:
                self._add(step, ())

    def _add(self, step: str, path: Sequence[int]) -> None:
        self._ran.add(step)
        if path:
            self._loop_runs[step] += 1
        else:
            self._outside.add(step)

    def text(self, execution: Execution) -> str:
        """Summarize the counts, such as `14 steps, 1 skipped`, or `5 of 14 steps` if it has not completed."""
        if (calls := execution.calls_total) is not None:
            return f"{calls:,} call{'' if calls == 1 else 's'}"
        total, ran = execution.steps_total, len(self._ran) or execution.steps_done
        if execution.status != "completed":
            return f"{ran} of {total} steps"
        parts = [f"{total} step{'' if total == 1 else 's'}"]
        failed = len(self._failed - self._ran)  # The execution continued after these.
        if failed:
            parts.append(f"{failed} failed")
        if ran + failed < total:
            parts.append(f"{total - ran - failed} skipped")
        runs = [count for step, count in self._loop_runs.items() if step not in self._outside]
        if runs:
            parts.append(f"{len(runs)} in {'a loop' if len(runs) == 1 else 'loops'}: {sum(runs)} runs")
        return ", ".join(parts)


def print_execution(
    execution: Execution,
    *,
    steps: bool = False,
    count: StepCount | None = None,
    items_max: int | None = ITEMS_MAX,
) -> None:
    """Print an execution. `count` holds the step counts that were collected while following it, if any.

    See `steps_table` for `items_max`.
    """
    console = out_console()
    line = Text.assemble(
        (execution.id, "bold"),
        "  ",
        status_text(execution.status),
        f"  {(count or StepCount(execution.steps or ())).text(execution)}",
    )
    line.append(f"  {execution_duration_text(execution)}")
    console.print(line)
    if execution.workflow_id:
        version = f" version {execution.workflow_version}" if execution.workflow_version else ""
        label = f" ({execution.workflow_label})" if execution.workflow_label else ""
        console.print(f"workflow  {execution.workflow_id}{version}{label}")
    if (end := execution.eta) is not None:
        console.print(f"expected_end {range_text(end.earliest, end.latest)}")
    if (waited_s := execution.waited_for_regions_s) is not None:
        console.print(f"waited    {waited_s:.3f} s for other regions")
    if isinstance(execution.inputs, dict) and execution.inputs:
        given = [f"{name} {value_text(value)}" for name, value in execution.inputs.items()]
        console.print(Text(one_line(f"input     {'  '.join(given)}")))
    if execution.tags:
        tags = " ".join(f"{name}={value}" for name, value in execution.tags.items())
        console.print(f"tags      {tags}")
    if execution.error is not None:
        console.print(
            Text.assemble(
                ("error     ", "red"),
                f"{strip_control_chars(execution.error.message)} ({execution.error.code})",
            )
        )
        if execution.error.place:
            console.print(f"at        {execution.error.place}: {execution.error.item}".rstrip(": "))
        if re.search("are blocked|AllowHTTP", execution.error.message):  # The import is slow.
            from node.language.steps.url_rules import node_option_hint

            if hint := node_option_hint(execution.error.message):
                note(hint)
        if execution.error.code == "unknown_step_type" and '"language": 2' not in execution.error.message:
            from node.features.integrations.sources.bundled import for_step_type

            integration = for_step_type(execution.error.message.rpartition(" ")[2])
            note(
                f"this step needs the {integration.name} integration: {integration.add_command}"
                if integration
                else "to use your own step type, put it in a project's steps/ folder, or start nodes with --load MODULE"
            )
    for text in cleanup_lines(execution):
        console.print(Text(one_line(text)))
    if execution.usage is not None:
        console.print(f"used      {usage_text(execution.usage)}")
    if steps and execution.steps:
        console.print(steps_table(execution, items_max=items_max))
    elif steps and execution.node_results:
        console.print(
            plain_table(
                ("STEP", "RESULT"),
                [(name, value_text(value)) for name, value in execution.node_results.items()],
            )
        )
    if any(step.in_doubt for step in execution.steps or ()):
        note(f"a write is in doubt, and may have taken effect: thaiyyal-node why {execution.id}")
    elif execution.cleanup is not None and (execution.cleanup.in_doubt or execution.cleanup.failures):
        note(f"the cleanup needs attention: thaiyyal-node why {execution.id}")
    if steps_at_breakpoints(execution):
        note(f"inspect the paused step: thaiyyal-node debug inspect {execution.id}")
    if execution.status == "completed" and not execution.restarted_as:
        console.print(Text.assemble(("result    ", "green"), _result_text(execution.final_output)))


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


def _result_text(value: Any) -> str:
    text = json_text(value, file=_file_preview)
    return text if len(text) <= 200 else "\n" + json_text(value, indent=2, file=_file_preview)


def steps_table(execution: Execution, *, items_max: int | None = None) -> Table:
    """Return a table with one row for each step and its result.

    A step in a loop shows at most `items_max` items, preferring unsuccessful ones, and the number omitted.
    """
    rows: list[tuple[Any, ...]] = []
    for steps in _by_id(execution.steps or ()) if execution.calls_total is None else ():
        shown_steps, more = steps, len(steps) - (items_max or len(steps))
        if more > 0:
            first = sorted(
                range(len(steps)), key=lambda place: steps[place].status in ("completed", "skipped")
            )
            shown_steps = [steps[index] for index in sorted(first[:items_max])]
        rows += [_step_row(execution, step) for step in shown_steps]
        if more > 0:
            rows.append(("", f"{steps[0].id}[…]", steps[0].type, "", "", "", f"and {more:,} more items"))
    if execution.calls_total is not None:
        rows = _call_rows(execution, items_max)
    return plain_table(("", "STEP", "TYPE", "STATUS", "ATTEMPT", "TIME", "RESULT"), rows)


def is_summarized(execution: Execution) -> bool:
    """Return whether a table of steps with `ITEMS_MAX` omits any of the execution's calls or loop items."""
    steps = execution.steps or ()
    groups = _by_id(steps) if execution.calls_total is None else [steps[1:]]
    return any(len(group) > ITEMS_MAX for group in groups)


def _call_rows(execution: Execution, calls_max: int | None) -> list[tuple[Any, ...]]:
    """Return the rows of a function and its calls, in order. With `calls_max`, only the latest ones are shown."""
    function, calls = (execution.steps or ())[:1], (execution.steps or ())[1:]
    omitted = max(len(calls) - (calls_max or len(calls)), 0)
    rows = [_step_row(execution, step) for step in (*function, *calls[omitted:])]
    if omitted:
        rows.insert(1, ("", "…", "", "", "", "", f"{omitted:,} earlier calls"))
    return rows


def _by_id(steps: Sequence[Step]) -> list[list[Step]]:
    found: dict[str, list[Step]] = {}
    for step in steps:
        found.setdefault(step.id, []).append(step)
    return list(found.values())


def _step_row(execution: Execution, step: Step) -> tuple[Any, ...]:
    path = "".join(f"[{index}]" for index in step.path)
    result = "" if step.path else value_text(execution.node_results.get(step.id, ""), width=60)
    if step.id not in execution.node_results or step.path:
        result = step.error.message if step.error else step.waits_for or ""
    if step.heartbeat is not None:
        result = heartbeat_text(step.heartbeat.at, step.heartbeat.details, width=60)
    if is_at_breakpoint(step.waits_for):
        result = f"held at {step.waits_for}"
    if step.in_doubt:
        result = f"in doubt: {result or 'it may have taken effect'}"
    if (late := step.late_result) is not None:
        outcome = value_text(late.result, width=60) if late.error is None else f"failed: {late.error}"
        if late.used:
            result = f"late result: {outcome}"
        elif late.error is None:
            result = f"took effect twice if it was sent again; unused late result: {outcome}"
        elif step.in_doubt:
            result = f"in doubt; late result: {outcome}"
    if step.phase:
        role = f"compensates {step.compensates}" if step.compensates else "finally"
        result = f"{role}: {result}" if result else role
    return (
        Text(SYMBOLS.get(step.status, "·"), style=COLOURS.get(step.status, "")),
        step.id + path,
        step.type,
        status_text(step.status),
        step.attempt or "",
        duration_text(step.started_at, step.finished_at) if step.finished_at else "",
        result,
    )


class _LoopItemStates:
    """The state of a loop step for each item. Counts are updated incrementally, as there may be 100,000 items."""

    def __init__(self) -> None:
        self.states: dict[tuple[int, ...], str] = {}  # by loop path
        self.counts: Counter[str] = Counter()
        self.depth = 0

    def update(self, path: tuple[int, ...], state: str | None) -> None:
        self.depth = max(self.depth, len(path))
        if state is not None:
            before = self.states.get(path)
            if before is not None:
                self.counts[before] -= 1
            self.states[path] = state
            self.counts[state] += 1

    @property
    def settled(self) -> int:
        return sum([self.counts[name] for name in _SETTLED])


class StepBoard:
    """A live Rich display of an execution's steps. The caller feeds it events from any source."""

    def __init__(self, execution_id: str, steps: Sequence[tuple[str, str]]) -> None:
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

        self.execution_id = execution_id
        self.status = "queued"
        self._types = dict(steps)
        self._states: dict[str, str] = dict.fromkeys(self._types, "pending")
        self._notes: dict[str, str] = {}
        self._items: dict[str, _LoopItemStates] = {}  # For steps in loops.
        self._times: dict[str, tuple[str | None, str | None]] = {}
        self._progress = Progress(
            TextColumn("{task.description}"),
            BarColumn(bar_width=40),
            MofNCompleteColumn(),
            TimeElapsedColumn(),
        )
        self._bar = self._progress.add_task(f"execution {execution_id}", total=len(self._types) or None)

    def update(self, event: Event) -> None:
        """Update the display's state from an event."""
        kind = event.type
        if kind.startswith("execution_"):
            status = kind.removeprefix("execution_")
            self.status = {"accepted": "queued", "started": "running"}.get(status, status)
        elif event.step is not None and kind.startswith("compensation_"):
            self._notes[event.step] = kind.replace("_", " ")
        elif event.step is not None:
            self._update_step(event, event.step)
        if self.status in TERMINAL:
            self._progress.stop_task(self._bar)

    def _update_step(self, event: Event, step: str) -> None:
        state = "completed" if event.detail.get("resolved") else _STATE_AFTER.get(event.type)
        if event.path:
            self._update_item(event, step, state)
            return
        if state is not None:
            self._states[step] = state
        if event.type == "loop_progress":
            is_over = event.detail["done"] == event.detail["items"]
            self._states |= dict.fromkeys(event.detail["steps"], "completed" if is_over else "running")
        started, finished = self._times.get(step, (None, None))
        if event.type in ("step_scheduled", "step_started") and started is None:
            started = event.time
        elif state in _SETTLED:
            finished = event.time
            self._notes.pop(step, None)
        self._times[step] = (started, finished)
        text = event_detail_text(event)
        if text:
            self._notes[step] = text

    def _update_item(self, event: Event, step: str, state: str | None) -> None:
        """Update a step in a loop body for one item."""
        items = self._items.setdefault(step, _LoopItemStates())
        items.update(event.path, state)
        settled, failed, count = items.settled, items.counts["failed"], len(items.states)
        self._states[step] = "running" if settled < count else "failed" if failed else "completed"
        self._notes[step] = f"{settled} of {count} items" + (f", {failed} failed" if failed else "")
        started, _ = self._times.get(step, (event.time, None))
        self._times[step] = (started, event.time if settled == count else None)

    def _name(self, step: str) -> str:
        """Return the step's name, indented by its loop depth."""
        depth = self._items[step].depth if step in self._items else 0
        return "  " * (depth - 1) + "└ " + step if depth else step

    def __rich__(self) -> Group:
        settled = sum(1 for state in self._states.values() if state in _SETTLED)
        self._progress.update(self._bar, completed=settled, total=len(self._states) or None)
        table = Table(box=None, pad_edge=False, show_header=False)
        for step in self._shown():
            state = self._states[step]
            style = COLOURS.get(state, "")
            symbol: Any = Text(SYMBOLS.get(state, "·"), style=style)
            if state == "running":
                symbol = Spinner("dots", style=style)
            started, finished = self._times.get(step, (None, None))
            time = duration_text(started, finished) if started and (finished or state != "pending") else ""
            type_, note = self._types.get(step, ""), self._notes.get(step, "")
            table.add_row(
                symbol, self._name(step), Text(type_, style="bright_black"), Text(state, style=style), time,
                Text(note, style="bright_black"),
            )  # fmt: skip
        hidden = len(self._states) - len(self._shown())
        more = [Text(f"  … and {hidden} more", style="bright_black")] if hidden else []
        return Group(table, *more, self._progress)

    def _shown(self) -> list[str]:
        names = list(self._states)
        if len(names) <= _shown_steps_max:
            return names
        moving = [name for name in names if self._states[name] not in (*_SETTLED, "pending")]
        chosen = set(moving[:_shown_steps_max])
        for name in reversed([name for name in names if self._states[name] in _SETTLED]):
            if len(chosen) >= _shown_steps_max:
                break
            chosen.add(name)
        for name in names:
            if len(chosen) >= _shown_steps_max:
                break
            chosen.add(name)
        return [name for name in names if name in chosen]


_SETTLED = ("completed", "failed", "skipped", "cancelled", "outcome_unknown")
_STATE_AFTER = {
    "step_scheduled": "queued",
    "step_started": "running",
    "step_completed": "completed",
    "step_failed": "failed",
    "write_in_doubt": "outcome_unknown",
    "step_skipped": "skipped",
    "step_waiting": "waiting",
    "step_continued": "queued",
    "timer_fired": "running",
    "signal_received": "running",
    "update_accepted": "running",
    "attempt_failed": "queued",
    "step_dead_lettered": "waiting",
}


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
