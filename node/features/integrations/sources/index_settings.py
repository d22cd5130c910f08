"""Reads the package index settings of pip and uv, so that `integrations add` uses the same index as they do.

uv ignores pip's configuration, and pip may not be installed, so its files are read here.
"""

from __future__ import annotations

import configparser
import os
import sys
import tomllib
from contextlib import suppress
from pathlib import Path


def read_pip_settings() -> dict[str, str]:
    """Return the settings of `pip install` by option name, such as `index-url`. Unreadable files are skipped."""
    sections: dict[str, dict[str, str]] = {"global": {}, "install": {}}
    for file in _pip_files():
        parser = configparser.RawConfigParser()
        with suppress(configparser.Error, UnicodeError):
            parser.read(file, encoding="utf-8")
            for section in filter(parser.has_section, sections):
                sections[section] |= {_option(name): value for name, value in parser.items(section)}
    variables = {_option(name[4:]): value for name, value in os.environ.items() if name.startswith("PIP_")}
    merged = (
        sections["global"] | sections["install"] | {name: each for name, each in variables.items() if each}
    )
    return {name: value for name, value in merged.items() if value}


def uv_configured_indexes() -> list[str]:
    """Return the index URLs in uv's own configuration files. uv itself reports a file that is invalid."""
    named = os.environ.get("UV_CONFIG_FILE")
    folders = [] if os.environ.get("UV_NO_CONFIG") else [*_system_folders(), _user_folder()]
    urls: list[object] = []
    for file in [Path(named)] if named else [folder / "uv" / "uv.toml" for folder in folders]:
        with suppress(OSError, ValueError, TypeError, AttributeError):
            settings = tomllib.loads(file.read_text("utf-8"))
            urls += [each.get("url") for each in settings.get("index", ())]
            for table in (settings, settings.get("pip", {})):
                urls += [table.get("index-url"), *table.get("extra-index-url", ())]
    return [each for each in urls if isinstance(each, str)]


def _pip_files() -> list[Path]:
    """Return pip's configuration files. Later ones override earlier ones."""
    named = os.environ.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    system = [*(folder / "pip" / "pip.conf" for folder in _system_folders()[:-1]), Path("/etc/pip.conf")]
    user = [Path(os.path.expanduser("~/.pip/pip.conf")), _user_folder() / "pip" / "pip.conf"]
    site = Path(sys.prefix, "pip.conf")
    return [*system, site, Path(named)] if os.path.isfile(named) else [*system, *user, site]


def _system_folders() -> list[Path]:
    return [*map(Path, (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")), Path("/etc")]


def _user_folder() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"))


def _option(name: str) -> str:
    return name.lower().replace("_", "-").removeprefix("--")
