"""Start a node, on its own or as part of a cluster.

The defaults are safe for a server: the node listens only on this machine, `http` steps need --allow-http, and secrets
need --master-key-file. To develop workflows with all of that already set up, use `thaiyyal-node dev`.

To form a cluster, start the first node with --advertise. Then run `thaiyyal-node cluster tokens create`, which prints
the command that adds another node.

Ctrl-C or SIGTERM stops the node gracefully. Even `kill -9` loses no data.

\b
Example:
  thaiyyal-node start
  thaiyyal-node start --allow-http --master-key-file master.key
  thaiyyal-node start --advertise hostA
  thaiyyal-node start --join hostA:7411 --token-file join.token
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
from node.system.startup import permanent_objects

SECTION = "Everyday commands"
ORDER = 30

log = logging.getLogger(__name__)


@click.command(cls=StartOptionsCommand, params=start_settings.params)
def command(config: Path | None, log_format: Any, log_level: Any, **options: Any) -> None:
    fork_if_pid_1()
    with permanent_objects():
        from cli.single_file.packages import stale_packages_warning
        from node import features
        from node.process.failures import FailureRemedy, PeerFailed
        from node.process.main import run_peer
        from node.process.start_command import StartCommand
        from node.system.interpreter import single_file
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
            "the pip packages for steps were installed for a different Python version",
            extra={"event": "steps.packages_left_behind", "detail": warning},
        )
    if settings.worker.load:
        log.info(
            "Python steps of tenants without an egress policy can connect to any address that this machine can reach, "
            "including addresses that are blocked for http steps",
            extra={"event": "steps.without_walls", "modules": list(settings.worker.load)},
        )
    unused = [
        name for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY") if os.environ.get(name)
    ]
    if unused and settings.worker.language.allow_http and settings.worker.proxies == NO_PROXIES:
        log.info(
            "http steps ignore the proxy variables; add `--http-proxy environment` to use them",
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
