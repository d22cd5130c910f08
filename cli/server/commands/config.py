"""Show and check node settings, or print an example file."""

from __future__ import annotations

import json
import os
import re
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
from rich.text import Text

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.options import json_option
from cli.server.config_file import key_of
from cli.server.reload import RELOADABLE_SETTINGS
from cli.server.settings import default_config_paths, file_of, settings_of
from cli.server.start_options import node_settings, start_settings
from cli.ui.output import note, out_console, plain_table, print_json

PARENT = "cluster"

_DEFAULT: Final = re.compile(r"\s*\[default: ([^;\]]+)(?:; )?([^\]]*)\]")


command = CommandGroup()


def _parsed(arguments: list[str]) -> click.Context:
    return start_settings.make_context("thaiyyal-node start", arguments)


@command.command("show", context_settings={"ignore_unknown_options": True})
@click.option("--changed", is_flag=True, help="Only what is not a default.")
@json_option
@click.argument("arguments", metavar="[OPTIONS OF START]...", nargs=-1, type=click.UNPROCESSED)
def show_command(changed: bool, as_json: bool, arguments: tuple[str, ...]) -> None:
    """Show the value and source of every setting that `start` would use.

    Secrets are hidden. You can add any option of `start`: `thaiyyal-node cluster config show --config FILE --slots 4`.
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
        note(f"no file is read; looked for {' and '.join(map(str, default_config_paths(os.environ)))}")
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
def check_command(file: Path) -> None:
    """Validate a configuration file without starting a node.

    This runs the same checks as `start --config FILE` on this machine.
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
    note(f"{file}: good, {count} setting{'' if count == 1 else 's'}")


@command.command("example")
def example_command() -> None:
    """Print an example file that describes every setting and its default."""
    click.echo(example())


def example() -> str:
    """Return a TOML file with every setting commented out."""
    lines = [
        "# Settings of a node. A flag of `thaiyyal-node start` goes before a variable such as THAIYYAL_DATA_DIR, a",
        "# variable before this file. `thaiyyal-node cluster config check FILE` checks it, `cluster config show` tells where each",
        "# value is from. Relative paths are relative to the directory of this file.",
    ]
    for title, rows in reference().items():
        lines += ["", f"# ---- {title}"]
        for row in rows:
            lines += ["", *_wrapped(f"{row.about} ({row.takes})"), f"# {row.key} = {row.sample}"]
    return "\n".join(lines)


class SettingDescription(NamedTuple):
    """A setting's entry in the documentation and the example file."""

    key: str
    takes: str
    default: str
    about: str  # Includes the allowed range.
    sample: str  # in TOML


def reference() -> dict[str, list[SettingDescription]]:
    """Return the description of every setting, by section."""
    context = click.Context(start_settings)
    settings = start_settings.settings().values()
    found = {}
    for title, options in start_settings.in_sections(context).items():
        found[title] = [
            _describe(option, context)
            for option in options
            if isinstance(option, click.Option) and option in settings
        ]
    return found


def _describe(option: click.Option, context: click.Context) -> SettingDescription:
    shown = option.get_help_record(context)
    about = re.sub(r"\s*\[env var: [^\]]+?(?:; ([^\]]*))?\]", r" [\1]", shown[1] if shown else "")
    default = _DEFAULT.search(about)
    text = _DEFAULT.sub(r" [\2]", about).replace(" []", "").strip()
    value = "false" if option.is_flag else default[1] if default else ""
    return SettingDescription(key_of(option), _accepted_values(option), value, text, _sample(option, value))


def _accepted_values(option: click.Option) -> str:
    if option.is_flag:
        return "true, false"
    if isinstance(option.type, click.Choice):
        return ", ".join(option.type.choices)
    return option.metavar or option.type.name.upper()


def _sample(option: click.Option, default: str) -> str:
    form = option.metavar or "TEXT"
    if option.is_flag:
        return "true"
    if "=" in form:
        return '{ NAME = "VALUE" }'
    if option.multiple:
        return json.dumps([form])
    if isinstance(option.type, click.Choice):
        return json.dumps(default)
    return default if re.fullmatch(r"[\d.]+", default) else json.dumps(default or form)


def _wrapped(text: str) -> list[str]:
    return click.wrap_text(text, width=110, initial_indent="# ", subsequent_indent="# ").splitlines()
