"""Start a node: alone, or as one of several.

Ctrl-C (or SIGTERM) stops it in good order; kill -9 loses nothing either.

\b
Alone, or as the first of several:
  thaiyyal-node start
  thaiyyal-node start --advertise hostA
One more; `thaiyyal-node token create` prints the line to paste:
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

from cli import exits
from cli.first_process import live_as_child_of_process_1
from cli.hints import program
from cli.reload import Reloading, tell_origins
from cli.settings import typed_options
from cli.start_options import Start, node_settings, start_settings
from cli.wall_options import with_walls
from node.startup import permanent_objects

SECTION = "Run nodes"
ORDER = 10

log = logging.getLogger(__name__)


@click.command(cls=Start, params=start_settings.params)
def command(config: Path | None, log_format: Any, log_level: Any, **options: Any) -> None:
    live_as_child_of_process_1()
    with permanent_objects():
        from cli.single_file.packages import left_behind
        from node import features
        from node.interpreter import single_file
        from node.process.failures import Cure, PeerFailed
        from node.process.main import run_peer
        from node.process.start_command import StartCommand
        from node.telemetry.logs import configure_logs
        from node.worker.proxies import NO_PROXIES

        features.load()

    context = click.get_current_context()
    typed = StartCommand(program(), typed_options(context))
    settings = replace(node_settings(**options), command=typed)
    settings = replace(settings, worker=with_walls(settings.worker, context.params))
    configure_logs(form=log_format, level=log_level)
    tell_origins(context)
    if single_file() and (told := left_behind(Path(sys.prefix), shlex.quote(program()))):
        log.warning(
            "packages for steps were installed for another Python",
            extra={"event": "steps.packages_left_behind", "detail": told},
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
        run_peer(settings, on_reload=Reloading(context))
    except PeerFailed as error:
        statuses = {
            Cure.SETTINGS: exits.USAGE,
            Cure.RESTART: exits.CANNOT_START,
            Cure.DATA: exits.DATA_UNUSABLE,
        }
        raise exits.Stop(str(error), statuses[error.cure]) from None
