"""Show and check node settings, or print an example file."""

from __future__ import annotations

import os
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click
from rich.text import Text

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.options import json_option
from cli.server.config_examples import example
from cli.server.reload import RELOADABLE_SETTINGS
from cli.server.settings import default_config_paths, file_of, settings_of
from cli.server.start_options import node_settings, start_settings
from cli.ui.output import note, print_json, report_result
from cli.ui.tables import plain_table
lazy from cli.ui.consoles import out_console

PARENT = "cluster"

command = CommandGroup()


def _parsed(arguments: list[str]) -> click.Context:
    return start_settings.make_context("thaiyyal-node start", arguments)


@command.command("show", context_settings={"ignore_unknown_options": True})
@click.option("--changed", is_flag=True, help="Show only the settings that are set explicitly.")
@json_option
@click.argument("arguments", metavar="[OPTIONS OF START]...", nargs=-1, type=click.UNPROCESSED)
def show_command(changed: bool, as_json: bool, arguments: tuple[str, ...]) -> None:
    """Show the value and source of every setting that `start` would use.

    Secrets are hidden. You can add any option of `start`.

    \b
    Example:
      thaiyyal-node cluster config show --changed --slots 4
    """
    context = _parsed(list(arguments))
    settings = [each for each in settings_of(context) if not changed or each.origin != "default"]
    file = file_of(context)
    if as_json:
        print_json(
            {
                "file": None if file is None else str(file.path),
                "settings": [asdict(each) for each in settings],
            }
        )
        return
    if file is None:
        note(
            f"no configuration file is used; looked for {' and '.join(map(str, default_config_paths(os.environ)))}"
        )
    rows = []
    for each in settings:
        style = "bright_black" if each.origin == "default" else ""
        value = " ".join(each.value) if isinstance(each.value, list) else each.value
        rows.append([Text(part, style=style) for part in (each.key, _value_text(value), each.origin)])
    out_console().print(plain_table(("SETTING", "VALUE", "FROM"), rows))


def _value_text(value: Any) -> str:
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


@command.command("check")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@json_option
def check_command(file: Path, as_json: bool) -> None:
    """Validate a configuration file without starting a node.

    This runs the same checks as `start --config FILE` on this machine.

    \b
    Example:
      thaiyyal-node cluster config check production.toml
    """
    from node.api.tls import ApiTlsInvalid, check_files

    context = _parsed(["--config", str(file)])
    with context:
        settings = node_settings(
            **{
                name: value
                for name, value in context.params.items()
                if name not in ("config", *RELOADABLE_SETTINGS)
            }
        )
    try:
        check_files(settings.access)
    except ApiTlsInvalid as error:
        raise exits.Stop(str(error), exits.USAGE) from None
    read = file_of(context)
    count = 0 if read is None else len(read.values)
    text = f"{file} is valid ({count} setting{'' if count == 1 else 's'})"
    report_result(text, {"file": str(file), "valid": True, "settings": count}, as_json=as_json)


@command.command("example")
def example_command() -> None:
    """Print an example file that describes every setting and its default.

    \b
    Example:
      thaiyyal-node cluster config example > config.toml
    """
    click.echo(example())
