"""The output that `replay` prints while it runs: the `--json` document and the progress bar."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import click
from msgspec import to_builtins
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from cli.debugging.replay.bundle_sources import ReplayTarget
from cli.debugging.replay.tally import OUTCOMES, ReplayTally
from cli.ui.output import printable_json
from node.features.debugging.replay.runners.messages import Isolation, ReplayJobResult
lazy from cli.ui.consoles import live_console


class ReplayJsonWriter:
    """Streams `{"executions": […], "summary": {…}}`, with one line per execution."""

    def __init__(self) -> None:
        self._before = '{"executions": [\n'
        self._has_started = False

    def add(self, target: ReplayTarget, result: ReplayJobResult) -> None:
        """Write one execution with all its differences."""
        entry = to_builtins(result.verdict) | {"file": target.name if target.is_file else None}
        entry |= {"masked": result.masked, "has_stand_ins": result.has_placeholders}
        click.echo(self._before + printable_json(entry), nl=False)
        self._before, self._has_started = ",\n", True

    def end(self, tally: ReplayTally, isolation: Isolation | None, *, is_complete: bool, is_ok: bool) -> None:
        """Write the summary. `is_complete` means that all requested executions are included."""
        summary: dict[str, Any] = {
            "ok": is_ok,
            "complete": is_complete,
            "executions": tally.total,
            "outcomes": {outcome: tally.counts[outcome] for outcome in OUTCOMES},
            "isolation": isolation,
            "left_out": {name: tally.left_out[name] for name in ("unfinished", "test_runs")},
        }
        before = "\n" if self._has_started else self._before
        click.echo(f'{before}], "summary": {printable_json(summary)}}}')


@contextmanager
def progress(total: int, *, is_wanted: bool) -> Iterator[Callable[[ReplayTally], None]]:
    """Show a transient progress bar on a terminal, and yield the function that updates it."""
    if not is_wanted or not sys.stderr.isatty():
        yield lambda _: None
        return
    columns = (
        BarColumn(bar_width=30),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TextColumn("{task.description}"),
    )
    with Progress(
        *columns,
        console=live_console(stderr=True),
        transient=True,
        refresh_per_second=4,
        redirect_stdout=False,
    ) as bar:
        task = bar.add_task("", total=total)

        def move(tally: ReplayTally) -> None:
            differing = tally.replayed - tally.counts["same"]
            bar.update(task, completed=tally.total, description=f"{differing:,} differ" if differing else "")

        yield move
