"""Derives the node options of `dev` from those of `start`, and combines them with a project's settings.

Values stay in their command-line form, because `dev` passes them on to the `start` command of each node.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from cli.project.layout import Project
from cli.server.config_file import ConfigInvalid, read_config_file
from cli.server.region_options import WORKER_OPTIONS
from cli.server.start_options import start_settings

_JOINS: Final = "its nodes form their own cluster on this machine; use --nodes to add more"
_CERTIFICATES: Final = "it creates a certificate for each of its nodes"
EXCLUDED: Final = {
    **dict.fromkeys(("cluster", "advertise", "join", "token", "token_file"), _JOINS),
    **dict.fromkeys(("tls_cert", "tls_key", "tls_ca"), _CERTIFICATES),
    "role": "use --workers or --witness to give its nodes a role",
    "region": "use --regions to put its nodes in regions",
}
"""The settings of `start` that `dev` rejects, each with the reason."""

_ALTERNATIVES: Final = (
    ({"slots"}, {"slots_min", "slots_max"}),
    ({"master_key_file"}, {"master_key_command"}),
)
"""Pairs of settings that cannot be combined. Setting one side overrides the other side's default."""

Values = dict[str, Any]
"""Maps the key of a setting to a boolean, a string or a list of strings."""


def forwarded_options() -> list[click.Option]:
    """Return a hidden copy of each option of `start`, which only records what the user typed."""
    return [
        click.Option(
            ["/".join([*option.opts, *option.secondary_opts]), key],
            is_flag=option.is_flag or None,
            multiple=option.multiple,
            hidden=True,
        )
        for key, option in start_settings.settings().items()
        if key != "data_dir"  # `dev` has its own, with a different meaning.
    ]


def node_values(context: click.Context, project: Project | None, config: Path | None) -> Values:
    """Return the validated settings of the nodes. Flags override `config`, which overrides the project's."""
    layers = [{"slots": "1", "log_format": "json"}]
    if project is not None:
        layers += [_project_defaults(project), project_values(project)]
    if config is not None:
        layers.append(_file_values(config.absolute()))
    layers.append(_flag_values(context))
    values: Values = {}
    for layer in layers:
        for pair in _ALTERNATIVES:
            for given, overridden in (pair, pair[::-1]):
                if given & layer.keys():
                    values = {key: value for key, value in values.items() if key not in overridden}
        values |= layer
    return values


def project_values(project: Project) -> Values:
    """Return the settings in the project's `[dev]` table. Raises `ConfigInvalid`."""
    return _file_values(project.config, table="dev")


def start_arguments(values: Mapping[str, Any]) -> tuple[list[str], list[str]]:
    """Return the arguments of `start` for every node, and those for only the nodes that run steps."""
    options = start_settings.settings()
    for_all: list[str] = []
    for_steps: list[str] = []
    for key, value in values.items():
        option = options[key]
        words = for_steps if option.name in WORKER_OPTIONS else for_all
        if option.is_flag:
            words += option.opts[:1] if value else []
            continue
        for each in value if option.multiple else [value]:
            words += [option.opts[0], os.path.abspath(each) if isinstance(option.type, click.Path) else each]
    return for_all, for_steps


def _project_defaults(project: Project) -> Values:
    allowed = dict.fromkeys(("allow_http", "allow_localhost", "allow_private"), True)
    return {**allowed, "master_key_file": str(project.master_key), "data_dir": str(project.dev_data)}


def _file_values(path: Path, *, table: str = "") -> Values:
    file = read_config_file(path, start_settings.settings(), table=table)
    for key, value in file.values.items():
        try:
            _validate(key, value)
        except click.BadParameter as error:
            raise ConfigInvalid(f"{file.location(key)}: `{key}`: {error.message}") from None
    return dict(file.values)


def _flag_values(context: click.Context) -> Values:
    values = {}
    for key, option in start_settings.settings().items():
        if context.get_parameter_source(key) is ParameterSource.COMMANDLINE:
            values[key] = context.params[key]
            try:
                _validate(key, values[key])
            except click.BadParameter as error:
                raise click.BadParameter(error.message, context, option) from None
    return values


def _validate(key: str, value: Any) -> None:
    if key in EXCLUDED:
        raise click.BadParameter(f"`dev` does not take this setting: {EXCLUDED[key]}")
    start_settings.settings()[key].process_value(click.Context(start_settings), value)
