"""Generates commented configuration files, and the reference of all settings, from the options of `start`."""

from __future__ import annotations

import json
import re
from typing import Final, NamedTuple

import click

from cli.server.config_file import key_of
from cli.server.start_options import start_settings

_DEFAULT: Final = re.compile(r"\s*\[default: ([^;\]]+)(?:; )?([^\]]*)\]")

_EXAMPLE_HEADER: Final = """\
# The settings of a node. A flag of `thaiyyal-node start` overrides an environment variable such as
# THAIYYAL_DATA_DIR, which overrides this file. Relative paths are relative to the directory of this file.
# Validate the file with `thaiyyal-node cluster config check FILE`.
# See the source of each value with `thaiyyal-node cluster config show`."""

_PRODUCTION_HEADER: Final = """\
# The settings of one node of a production cluster. To set up a cluster of three machines:
#
# 1. Copy this file to /etc/thaiyyal-node/config.toml on each machine, and set `advertise` there.
# 2. Create one master key, copy it to each machine, and set `master_key_file`. Store a copy in a safe place.
#      (umask 077; set -C; thaiyyal-node cluster encryption create-key > master.key)
# 3. Start the first node, and create a join token on its machine:
#      thaiyyal-node start
#      thaiyyal-node cluster tokens create --uses 2
# 4. On the other machines, set `join` and `token_file`, and run `thaiyyal-node start`.
# 5. Send your project to the cluster (docs/security/authentication.md explains the credentials):
#      thaiyyal-node apply --node HOST:7410
#
# Validate this file with `thaiyyal-node cluster config check FILE`.
# List all other settings with `thaiyyal-node cluster config example`."""

_PRODUCTION_LINES: Final = (
    'data_dir = "/var/lib/thaiyyal"',
    'api = "0.0.0.0:7410"',
    '# public_url = ["https://flows.example.org"]',
    '# oidc_issuer = "https://login.example.org"',
    '# oidc_audience = "thaiyyal"',
    '# oidc_grant = { platform-team = "admin" }',
    '# audit_archive = "s3://BUCKET/PREFIX"',
    '# advertise = "node1.example.org"',
    '# join = ["node1.example.org:7411"]',
    '# token_file = "/etc/thaiyyal-node/join.token"',
    "voters = 3",
    "allow_http = true",
    "allow_localhost = false",
    "allow_private = false",
    "# encrypt_payloads = true",
    '# master_key_file = "/etc/thaiyyal-node/master.key"',
    '# otlp = "http://collector.example.org:4318"',
    'log_format = "json"',
)
"""A line is commented out if its value depends on the installation."""


def example() -> str:
    """Return a TOML file with every setting commented out."""
    rows = [row for section in reference().values() for row in section]
    return _commented_file(_EXAMPLE_HEADER, {row.key: f"# {row.key} = {row.sample}" for row in rows})


def production_example() -> str:
    """Return a TOML file with the settings that a production cluster usually needs."""
    lines = {line.removeprefix("# ").split()[0]: line for line in _PRODUCTION_LINES}
    return _commented_file(_PRODUCTION_HEADER, lines)


def _commented_file(header: str, settings: dict[str, str]) -> str:
    """Return the lines in `settings`, by section, each below the description of its key."""
    lines = [header]
    for title, section in reference().items():
        if rows := [row for row in section if row.key in settings]:
            lines += ["", f"# ---- {title}"]
        for row in rows:
            lines += ["", *_wrapped(f"{row.about} ({row.takes})"), settings[row.key]]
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
