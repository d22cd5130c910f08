"""Start a node, on its own or as part of a cluster.

Ctrl-C or SIGTERM stops it gracefully. Even kill -9 loses no data.

\b
Start a single node, or the first node of a cluster:
  thaiyyal-node start
  thaiyyal-node start --advertise hostA
Add a node (`thaiyyal-node cluster tokens create` prints this line):
  thaiyyal-node start --join hostA:7411 --token …
"""

from __future__ import annotations

import logging
import os
import shlex
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from cli.common import exits
from cli.server.init_process import fork_if_pid_1
from cli.server.reload import SettingsReloader, log_setting_sources
from cli.server.sandbox_options import with_sandbox_settings
from cli.server.settings import command_line_options
from cli.server.start_options import StartOptionsCommand, node_settings, start_settings
from cli.ui.hints import program_name
from node.startup import permanent_objects

SECTION = "Everyday commands"
ORDER = 30

log = logging.getLogger(__name__)


@click.command(cls=StartOptionsCommand, params=start_settings.params)
def command(config: Path | None, log_format: Any, log_level: Any, **options: Any) -> None:
    fork_if_pid_1()
    with permanent_objects():
        from cli.single_file.packages import stale_packages_warning
        from node import features
        from node.interpreter import single_file
        from node.process.failures import FailureRemedy, PeerFailed
        from node.process.main import run_peer
        from node.process.start_command import StartCommand
        from node.telemetry.logs import configure_logs
        from node.worker.http_steps.proxies import NO_PROXIES

        features.load()

    context = click.get_current_context()
    typed = StartCommand(program_name(), command_line_options(context))
    settings = replace(node_settings(**options), command=typed)
    settings = replace(settings, worker=with_sandbox_settings(settings.worker, context.params))
    configure_logs(form=log_format, level=log_level)
    log_setting_sources(context)
    if single_file() and (warning := stale_packages_warning(Path(sys.prefix), shlex.quote(program_name()))):
        log.warning(
            "packages for steps were installed for another Python",
            extra={"event": "steps.packages_left_behind", "detail": warning},
        )
    if settings.worker.load:
        log.info(
            "Python steps of tenants without rules about connections reach every address that this machine does, "
            "also those that http steps are refused",
            extra={"event": "steps.without_walls", "modules": list(settings.worker.load)},
        )
    unused = [
        name for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY") if os.environ.get(name)
    ]
    if unused and settings.worker.language.allow_http and settings.worker.proxies == NO_PROXIES:
        log.info(
            "http steps connect directly; `--http-proxy environment` takes the proxy of the environment",
            extra={"event": "steps.proxy_unused", "variables": unused},
        )
    try:
        run_peer(settings, on_reload=SettingsReloader(context))
    except PeerFailed as error:
        statuses = {
            FailureRemedy.SETTINGS: exits.USAGE,
            FailureRemedy.RESTART: exits.CANNOT_START,
            FailureRemedy.DATA: exits.DATA_UNUSABLE,
        }
        raise exits.Stop(str(error), statuses[error.remedy]) from None
