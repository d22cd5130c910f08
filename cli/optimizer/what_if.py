"""The command `workflows optimizations what-if`."""

from __future__ import annotations

import re
from typing import Any, Final

import click

from cli.analytics.common import print_freshness
from cli.analytics.formatting import (
    number_text,
    period_text,
    print_columns,
    print_line,
    seconds_text,
    share_text,
)
from cli.common.files import read_workflow_file
from cli.common.options import DurationParam, complete_file_path, json_option, node_option
from cli.optimizer.common import NUMBER, call_optimizer, workflow_argument
from cli.optimizer.output import print_labeled
from cli.ui.output import print_json
from cli.ui.text import count_text
from cli.workflows.definition_files import check_workflow
from thaiyyal.api.analytics.queries import JsonObject

_MEASURES: Final = (
    ("median", "p50_s", seconds_text),
    ("p95", "p95_s", seconds_text),
    ("p99", "p99_s", seconds_text),
    ("mean", "mean_s", seconds_text),
    ("failed", "failed", share_text),
    ("attempts", "attempts", number_text),
)


def _parse_rate(context: click.Context, parameter: click.Parameter, text: str | None) -> float | None:
    if text is None:
        return None
    found = re.fullmatch(r"[x×]?([0-9]{0,9}\.?[0-9]{1,9})[x×]?", text.strip().lower())
    if found is None:
        raise click.BadParameter(f"{text!r}: give a multiple of the recorded load, such as x2 or x0.5")
    return float(found[1])


@click.command("what-if")
@workflow_argument
@click.argument("suggestion", metavar="[NUMBER]", type=NUMBER, required=False)
@click.option(
    "--workers", type=click.IntRange(1), metavar="N", help="Number of workers like the current ones."
)
@click.option("--slots", type=click.IntRange(1), metavar="N", help="Number of slots on each worker.")
@click.option("--rate", metavar="x2", callback=_parse_rate, help="Multiple of the recorded load.")
@click.option(
    "--patch",
    "file",
    metavar="FILE",
    shell_complete=complete_file_path,
    help="Simulate this workflow file instead.",
)
@click.option(
    "--last",
    "last_s",
    type=DurationParam(14),
    default="7d",
    show_default=True,
    help="Length of the period whose executions are simulated.",
)
@node_option
@json_option
def what_if_command(
    workflow: str, file: str | None, addresses: list[str], as_json: bool, **change: Any
) -> None:
    """Simulate different workers, load or a changed definition.

    The simulation replays recent executions, and runs no steps. NUMBER is a suggestion to apply. The recorded history
    is first replayed unchanged. If that misses the recorded p95 by more than 15%, or the new load is higher than any
    observed, the command says so and makes no prediction.

    The exit status is 0 even then, so scripts should check `verdict` in the --json output. The simulation covers up to
    14 days.

    \b
    Example:
      thaiyyal-node workflows optimizations what-if order --workers 6
    """
    if file is not None and change["suggestion"] is not None:
        raise click.UsageError("give a suggestion's number or --patch, not both")
    definition = None if file is None else _definition(file)
    found = call_optimizer(
        addresses, lambda client: client.optimizer.what_if(workflow, workflow=definition, **change)
    )
    if as_json:
        print_json(found)
    else:
        _print(found, _change_text(file, **change))
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def _definition(file: str) -> str:
    source = read_workflow_file(file)
    check_workflow(file, source)
    return source.json


def _change_text(
    file: str | None,
    *,
    suggestion: int | None,
    workers: int | None,
    slots: int | None,
    rate: float | None,
    **_: Any,
) -> str:
    parts = [
        workers and count_text(workers, "worker"),
        slots and f"{count_text(slots, 'slot')} on each worker",
        rate and f"{rate:g} times the starts",
        suggestion and f"suggestion {suggestion}",
        file and f"the definition in {'standard input' if file == '-' else file}",
    ]
    summary = ", ".join([str(each) for each in parts if each])
    return summary or "nothing is changed; give --workers, --slots, --rate, --patch or a suggestion"


def _print(found: JsonObject, change: str) -> None:
    if found["recorded"] is not None:
        of_all = f" of {found['executions_all']:,}" if found["executions_all"] > found["executions"] else ""
        which = f"{count_text(found['executions'], 'execution')}{of_all} {period_text(found['since'], found['until'])}"
        print_labeled("", f"{found['id']}@{found['version']}: {which}", "bold")
        if found["workers"]:
            print_line(
                f"they ran on {count_text(found['workers'], 'worker')} with {count_text(found['slots'], 'slot')} in all"
            )
        print_labeled("what if: ", change)
        print_line("")
        _print_statistics(found)
        print_line("")
    print_labeled("", found["text"], "bold")
    for label, sentences in (
        ("never ran", [", ".join(found["never_ran"])]),
        ("assumes", found["assumes"]),
    ):
        for at, sentence in enumerate(sentences):
            print_labeled(f"{'' if at else label:<11}", sentence)


def _print_statistics(found: JsonObject) -> None:
    prediction = found["prediction"] or {}
    sides = {
        "RECORDED": found["recorded"],
        "SIMULATED": found["replayed"],
        "WHAT IF": prediction.get("figures"),
    }
    sides = {heading: side for heading, side in sides.items() if side is not None}
    rows = []
    for name, key, text in _MEASURES:
        rows.append([name, *(text(side[key]) for side in sides.values())])
        if prediction:
            span = prediction.get(key)
            rows[-1].append(f"{text(span['low'])} to {text(span['high'])}" if span else "")
    print_columns(["", *sides, *["IN 90 OF 100 CASES"] * bool(prediction)], rows, left=(0, 4))


COMMANDS: Final = (what_if_command,)
