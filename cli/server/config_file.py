"""Reads a node's settings from a TOML file, as values for the click options of `start`.

A key is the option's name with underscores: `--data-dir` becomes `data_dir`. There is no separate schema, because the
options define the names, types and ranges. Repeatable options take a list, and NAME=VALUE options take a table. Paths
are relative to the file's directory.
"""

from __future__ import annotations

import difflib
import json
import re
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import click

from cli.common import exits

file_bytes_max: Final = 1024 * 1024
_TABLE: Final = re.compile(r"\s*\[+\s*([\w.-]+)")


class ConfigInvalid(click.ClickException):
    """A setting in a file or environment variable is invalid. The message starts with its location."""

    exit_code = exits.USAGE


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """A parsed configuration file, with the value and the 1-based line number of each setting."""

    path: Path
    values: Mapping[str, Any] = field(repr=False)
    lines: Mapping[str, int]

    def location(self, key: str) -> str:
        """Return the location of a setting, such as `/etc/thaiyyal-node/config.toml:12`."""
        return f"{self.path}:{self.lines[key]}"


def read_config_file(path: Path, options: Mapping[str, click.Option], *, table: str = "") -> ConfigFile:
    """Parse the file, or one table of it, against `options`, which maps keys to options.

    Raises `ConfigInvalid` at the first error.
    """
    text = _text(path)
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigInvalid(f"{path}: invalid TOML: {error}.{_hint(str(error))}") from None
    except RecursionError:
        raise ConfigInvalid(f"{path}: nested too deeply") from None
    if table:
        document = document.get(table, {})
        if not isinstance(document, dict):
            raise ConfigInvalid(f"{path}:{_line_of(text, table)}: `{table}` must be a table: [{table}]")
    values: dict[str, Any] = {}
    lines = {}
    for key, value in document.items():
        lines[key] = _line_of(text, key, table)
        try:
            if key not in options:
                raise ValueError(f"unknown setting `{key}`; {_suggestion(key, options)}")
            _check_not_misplaced(key, value, options)
            values[key] = _to_option_value(options[key], value, path.parent)
        except ValueError as error:
            raise ConfigInvalid(f"{path}:{lines[key]}: {error}") from None
    return ConfigFile(path, values, lines)


def _text(path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(file_bytes_max + 1)
    except OSError as error:
        raise ConfigInvalid(
            f"cannot read {path}: {error.strerror or error}. To start without a file, use --config /dev/null"
        ) from None
    if len(content) > file_bytes_max:
        raise ConfigInvalid(f"{path} is larger than {file_bytes_max} bytes")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise ConfigInvalid(f"{path}: invalid UTF-8 at byte {error.start}") from None


def _hint(problem: str) -> str:
    if "Expected '='" in problem:
        return " Write each setting as `name = value`."
    if "overwrite" in problem:
        return " This setting appears twice."
    if "Invalid value" in problem:
        return ' Put strings in quotes: data_dir = "/var/lib/thaiyyal".'
    return ""


def _suggestion(key: str, options: Mapping[str, click.Option]) -> str:
    from node.coordinator.settings import FLOW_LIMITS

    if key in FLOW_LIMITS:
        return f"it is a limit, so write: limit = {{ {key} = … }}"
    near = difflib.get_close_matches(key.replace("-", "_"), options, n=1)
    if near:
        return f"did you mean `{near[0]}`?"
    return "`thaiyyal-node cluster config example` lists all settings"


def _check_not_misplaced(key: str, value: Any, options: Mapping[str, click.Option]) -> None:
    """Reject a top-level setting that was written below `[limit]` or `[setting]`, and so became part of it."""
    if key not in ("limit", "setting") or not isinstance(value, dict):
        return
    for name in value:
        if name in options:
            raise ValueError(
                f"`{name}` is below [{key}], so TOML makes it part of that table; move it above [{key}]"
            )


def _to_option_value(option: click.Option, value: Any, directory: Path) -> Any:
    """Convert a TOML value to its command-line form. Raises `ValueError`, which names the allowed values."""
    takes_pairs = "=" in (option.metavar or "")
    takes_list = option.multiple or "," in (option.metavar or "")
    if isinstance(value, dict) and takes_pairs:
        return [f"{name}={_text_of(each)}" for name, each in value.items()]
    if isinstance(value, list) and takes_list:
        if not all(isinstance(each, str | int | float) for each in value):
            raise ValueError(f"`{key_of(option)}` must be a list of strings")
        texts = [_text_of(each) for each in value]
        return texts if option.multiple else ",".join(texts)
    if option.is_flag:
        if isinstance(value, bool):
            return value
    elif isinstance(value, str) or (isinstance(value, int | float) and not isinstance(value, bool)):
        if isinstance(option.type, click.Path) and isinstance(value, str):
            return str(directory / Path(value).expanduser())
        return [str(value)] if option.multiple else str(value)
    raise ValueError(f"`{key_of(option)}` must be {_describe_allowed(option)}, not {_text_of(value)}")


def _describe_allowed(option: click.Option) -> str:
    if option.is_flag:
        return "true or false"
    if isinstance(option.type, click.IntRange | click.FloatRange):
        return "a number"
    if isinstance(option.type, click.Choice):
        return " or ".join(json.dumps(choice) for choice in option.type.choices)
    if "=" in (option.metavar or ""):
        return "a table such as { NAME = VALUE }"
    return (
        f"a list of strings ({option.metavar})"
        if option.multiple
        else f"a string ({option.metavar or 'TEXT'})"
    )


def _text_of(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, default=str)


def _line_of(text: str, key: str, parent: str = "") -> int:
    """Return the line on which a setting or its table starts, or 1 if the syntax is not recognized."""
    name = re.compile(rf"\s*[\"']?{re.escape(key)}[\"']?\s*[=.]")
    current = ""
    for number, line in enumerate(text.splitlines(), 1):
        table = _TABLE.match(line)
        if table is not None:
            current = table[1]
            if f"{current}.".startswith(f"{parent}.{key}.".lstrip(".")):
                return number
        elif current == parent and name.match(line):
            return number
    return 1


def key_of(option: click.Option) -> str:
    """Return an option's key: `data_dir` for `--data-dir`, whose variable is `THAIYYAL_DATA_DIR`."""
    return option.opts[0].removeprefix("--").replace("-", "_")
