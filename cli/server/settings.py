"""Lets a command's options come from a flag, an environment variable, a file or a default, in that order.

click applies the precedence through `envvar` and `default_map`. This module reads the file, and reports the source of
each value, including in errors.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Final

import click
from click.core import ParameterSource

from cli.server.config_file import ConfigFile, ConfigInvalid, key_of, read_config_file

CONFIG_VARIABLE: Final = "THAIYYAL_CONFIG"
NO_FILE: Final = os.devnull
SYSTEM_FILE: Final = Path("/etc/thaiyyal-node/config.toml")
_FILE: Final = "thaiyyal.config_file"
_ARGUMENTS: Final = "thaiyyal.arguments"
_PASSWORD: Final = re.compile(r"(?<=://)[^/@\s]+(?=@)")


@dataclass(frozen=True, slots=True)
class ResolvedSetting:
    """A setting's raw value and its source.

    Examples of `origin` are `--slots`, `THAIYYAL_SLOTS`, `/etc/thaiyyal-node/config.toml:4` and `default`.
    """

    key: str
    value: Any
    origin: str


def default_config_paths(environment: Mapping[str, str]) -> list[Path]:
    """Return the paths to search when no configuration file is given. The first that exists is used."""
    own = environment.get("XDG_CONFIG_HOME") or str(Path(environment.get("HOME") or "/", ".config"))
    return [Path(own, "thaiyyal-node", "config.toml"), SYSTEM_FILE]


def _read_file(context: click.Context, parameter: click.Parameter, path: Path | None) -> Path | None:
    """Load the configuration file. This callback runs first, so that the file can supply the other options."""
    if context.resilient_parsing:  # Shell completion needs no values.
        return None
    if path is None:
        path = next(
            (location for location in default_config_paths(os.environ) if os.path.lexists(location)), None
        )
    if path is None or str(path) == NO_FILE:
        return None
    assert isinstance(context.command, ConfiguredCommand)
    options = context.command.settings()
    found = read_config_file(path.absolute(), options)
    context.meta[_FILE] = found
    context.default_map = {str(options[key].name): value for key, value in found.values.items()}
    return path


config_option: Final = click.option(
    "--config",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    envvar=CONFIG_VARIABLE,
    is_eager=True,
    callback=_read_file,
    help="TOML file with settings. Every option below can also be set in this file or in an environment variable "
    "(docs/reference/configuration.md).  "
    f"[default: the first of ~/.config/thaiyyal-node/config.toml and {SYSTEM_FILE} that exists]",
)


class ConfiguredCommand(click.Command):
    """A command that takes `config_option`, and whose help groups its options into sections."""

    sections: ClassVar[Mapping[str, str]] = {}
    """Maps the name of each section's first option to the section's title."""

    def __init__(self, *arguments: Any, **others: Any) -> None:
        super().__init__(*arguments, **others)
        for key, option in self.settings().items():
            option.envvar = variable_of(key)

    def settings(self) -> dict[str, click.Option]:
        """Return the options by setting key, in the order that `--help` shows them."""
        return {
            key_of(option): option
            for option in self.params
            if isinstance(option, click.Option) and option.name != "config" and not option.hidden
        }

    def in_sections(self, context: click.Context) -> dict[str, list[click.Parameter]]:
        """Group the options by section, in declaration order. `--help` goes in the first section."""
        found: dict[str, list[click.Parameter]] = {}
        *options, help_option = self.get_params(context)
        for option in options:
            if option.name in self.sections:
                rows = found.setdefault(self.sections[option.name], [])
            rows.append(option)
        next(iter(found.values())).append(help_option)
        return found

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the options by section."""
        for title, options in self.in_sections(ctx).items():
            with formatter.section(title):
                formatter.write_dl([row for option in options if (row := option.get_help_record(ctx))])

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. If a value from a file or variable is invalid, name its source in the error."""
        ctx.meta[_ARGUMENTS] = list(args)
        try:
            return super().parse_args(ctx, args)
        except click.BadParameter as error:
            for key, option in self.settings().items():
                location = _origin(ctx, option)
                if option is error.param and location not in ("default", option.opts[0]):
                    raise ConfigInvalid(f"{location}: `{key}`: {error.message}") from None
            raise


def variable_of(key: str) -> str:
    """Return a setting's environment variable, such as `THAIYYAL_DATA_DIR` for `data_dir`.

    `home` is the exception, because by convention `THAIYYAL_HOME` would be an installation directory.
    """
    return "THAIYYAL_HOME_REGION" if key == "home" else f"THAIYYAL_{key.upper()}"


def hide_password(text: str) -> str:
    """Replace the credentials in any URL with an ellipsis."""
    return _PASSWORD.sub("…", text)


def arguments_of(context: click.Context) -> list[str]:
    """Return the command's original arguments."""
    found: list[str] = context.meta[_ARGUMENTS]
    return list(found)


def command_line_options(context: click.Context) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return each command-line option with its values, which are `()` for a flag. Secrets become placeholders."""
    known = {
        name: option
        for option in context.command.params
        if isinstance(option, click.Option)
        for name in (*option.opts, *option.secondary_opts)
    }
    found: list[tuple[str, tuple[str, ...]]] = []
    words = iter(arguments_of(context))
    for word in words:
        name, equals, value = word.partition("=")
        option = known.get(name)
        if option is None:
            continue
        values = () if option.is_flag else (value if equals else next(words, ""),)
        hidden = (str(option.name).upper(),) if option.hide_input else None
        found.append((name, hidden or tuple(map(hide_password, values))))
    return tuple(found)


def file_of(context: click.Context) -> ConfigFile | None:
    """Return the configuration file that was loaded, if any."""
    return context.meta.get(_FILE)


def settings_of(context: click.Context) -> Iterator[ResolvedSetting]:
    """Yield the raw value and source of every setting of a parsed command, with secrets hidden."""
    command = context.command
    assert isinstance(command, ConfiguredCommand)
    given, _, _ = command.make_parser(context).parse_args(arguments_of(context))
    for key, option in command.settings().items():
        value, _ = option.consume_value(context, given)
        yield ResolvedSetting(key, _display_value(option, value), _origin(context, option))


def _display_value(option: click.Option, value: Any) -> Any:
    """Convert a value to a boolean, a string, a list of strings or None, hiding secrets."""
    if isinstance(value, tuple | list):
        return [_display_value(option, each) for each in value]
    if isinstance(value, bool):
        return value
    # click has its own sentinels for unset values.
    if value == "" or not isinstance(value, str | int | float | Path):
        return None
    return "(hidden)" if option.hide_input else hide_password(str(value))


def _origin(context: click.Context, option: click.Option) -> str:
    source = context.get_parameter_source(str(option.name))
    if source is ParameterSource.COMMANDLINE:
        return option.opts[0]
    if source is ParameterSource.ENVIRONMENT:
        return variable_of(key_of(option))
    file = file_of(context)
    if source is ParameterSource.DEFAULT_MAP and file is not None:
        return file.location(key_of(option))
    return "default"


def precedence(context: click.Context, name: str) -> int:
    """Return the source of a parameter's value: 0 for a flag, 1 for a variable, 2 for the file, 3 for the default."""
    order = (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT, ParameterSource.DEFAULT_MAP)
    source = context.get_parameter_source(name)
    return order.index(source) if source in order else len(order)
