"""Show the logs of an execution's steps.

They include standard output, standard error, Python's logging and ctx.log. With --json, each line is one object.

\b
Example:
  thaiyyal-node logs ID --step charge --follow
"""

from __future__ import annotations

import asyncio
from dataclasses import asdict

import click
from rich.text import Text

from cli.common.options import json_option, node_option
from cli.common.read_options import open_client, why_option
from cli.ui.output import note, print_json_line
from cli.ui.paging import note_truncated
from thaiyyal.api.executions.step_logs import StepLine, StepLines
lazy from cli.ui.consoles import out_console

SECTION = "Everyday commands"
ORDER = 80

_STYLES = {"stdout": "", "stderr": "yellow", "log": ""}


@click.command()
@click.argument("execution_id", metavar="ID")
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until the execution ends.")
@click.option("--step", metavar="STEP", help="Show only the lines of this step.")
@why_option
@node_option
@json_option
def command(execution_id: str, follow: bool, step: str | None, addresses: list[str], as_json: bool) -> None:
    async def work() -> StepLines:
        async with open_client(addresses) as client:
            if follow:
                async for line in client.follow_logs(execution_id, step=step):
                    _show(line, as_json=as_json)
            return await client.logs(execution_id, step=step)

    lines = asyncio.run(work())
    for line in () if follow else lines:
        _show(line, as_json=as_json)
    if lines.omitted and not follow:
        note_truncated(f"{lines.omitted:,} earlier lines are not shown; --follow prints all lines")
    for missing in lines.missing:
        note(f"warning: logs may be missing. {missing.message}")
    if not lines and not lines.missing and not as_json:
        note("the execution has no log lines" if step is None else f"step {step} has no log lines")


def _show(line: StepLine, *, as_json: bool) -> None:
    if as_json:
        print_json_line(asdict(line))
        return
    location = line.step + "".join(f"[{index}]" for index in line.path)
    location += f" #{line.attempt}" if line.attempt > 1 else ""
    fields = "".join(
        f"  {name}={value}" for name, value in line.fields.items() if name not in ("level", "logger")
    )
    style = "red" if line.fields.get("level") in ("error", "critical") else _STYLES[line.stream]
    head = Text.assemble((line.time[11:23], "bright_black"), " ", (location, "cyan"), " ")
    out_console().print(head + Text.assemble((line.text, style), (fields, "bright_black")))
