"""Reloads a running node's settings on SIGHUP. Only the log level and format take effect."""

from __future__ import annotations

import difflib
import logging
import os
from collections.abc import Mapping
from typing import Final

import click

from cli.server.settings import ConfiguredCommand, arguments_of, settings_of, variable_of

log = logging.getLogger(__name__)

RELOADABLE_SETTINGS: Final = ("log_format", "log_level")
"""The settings that a running node applies. All others require a restart."""


class SettingsReloader:
    """The SIGHUP handler, which logs the settings that changed and those that need a restart."""

    def __init__(self, started: click.Context) -> None:
        self._command = started.command
        self._arguments = arguments_of(started)
        self._before = {each.key: each.value for each in settings_of(started)}

    def __call__(self) -> None:
        """Read the configuration file and environment again, with the original command-line flags."""
        from node.telemetry.logs import configure_logs

        try:
            context = self._command.make_context("start", list(self._arguments))
        except (click.ClickException, OSError) as error:  # OSError: the current directory is gone
            reason = error.format_message() if isinstance(error, click.ClickException) else str(error)
            log.error(
                "cannot reload the settings; the previous settings remain in effect",
                extra={"event": "node.reload_refused", "reason": reason},
            )
            return
        now = {each.key: each.value for each in settings_of(context)}
        changed = [key for key, value in now.items() if value != self._before[key]]
        configure_logs(form=context.params["log_format"], level=context.params["log_level"])
        for key in RELOADABLE_SETTINGS:
            self._before[key] = now[key]
        log.info(
            "reloaded the settings",
            extra={
                "event": "node.reloaded",
                "changed": [key for key in changed if key in RELOADABLE_SETTINGS],
                "need_a_restart": [key for key in changed if key not in RELOADABLE_SETTINGS],
            },
        )


def log_setting_sources(context: click.Context) -> None:
    """Log the settings that came from a file or the environment, and warn about mistyped variables."""
    assert isinstance(context.command, ConfiguredCommand)
    flags = tuple(option.opts[0] for option in context.command.settings().values())
    elsewhere = {
        each.key: each.origin for each in settings_of(context) if each.origin not in ("default", *flags)
    }
    if elsewhere:
        log.info("loaded the settings", extra={"event": "node.configured", "origins": elsewhere})
    warn_of_unknown_variables(context.command, os.environ)


def warn_of_unknown_variables(command: ConfiguredCommand, environment: Mapping[str, str]) -> None:
    """Warn about variables that closely resemble a setting, because a typo would otherwise be ignored.

    Other `THAIYYAL_` variables may be meant for other programs, and cause no warning.
    """
    known = [variable_of(key) for key in command.settings()]
    names = [name.removeprefix("THAIYYAL_") for name in known]
    for name in sorted(environment):
        if not name.startswith("THAIYYAL_") or name in known:
            continue
        near = difflib.get_close_matches(name.removeprefix("THAIYYAL_"), names, n=1, cutoff=0.85)
        if near:
            log.warning(
                "unknown environment variable; it may be a misspelled setting",
                extra={"event": "node.variable_unknown", "variable": name, "meant": f"THAIYYAL_{near[0]}"},
            )
