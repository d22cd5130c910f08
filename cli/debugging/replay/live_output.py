"""What `replay` prints as it goes: the document of `--json`, and the progress on a terminal."""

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
from cli.ui.output import live_console, printable_json
from node.features.debugging.replay.runners.messages import Isolation, ReplayJobResult


class ReplayJsonWriter:
    """`{"executions": […], "summary": {…}}`, written as it comes: a line for each execution."""

    def __init__(self) -> None:
        self._before = '{"executions": [\n'
        self._has_started = False

    def add(self, target: ReplayTarget, result: ReplayJobResult) -> None:
        """With every difference."""
        entry = to_builtins(result.verdict) | {"file": target.name if target.is_file else None}
        entry |= {"masked": result.masked, "has_stand_ins": result.has_placeholders}
        click.echo(self._before + printable_json(entry), nl=False)
        self._before, self._has_started = ",\n", True

    def end(self, tally: ReplayTally, isolation: Isolation | None, *, is_complete: bool, is_ok: bool) -> None:
        """`is_complete`: all that were asked for are in it."""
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
    """Gives what moves it on. Only a terminal has it, and nothing of it stays there."""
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
