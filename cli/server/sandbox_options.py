"""Options of `start` for the sandbox (`docs/security/sandbox.md`)."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cli.common.options import option_group
from cli.server.settings import default_config_paths

if TYPE_CHECKING:
    from node.worker.settings import WorkerSettings


def _readable(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    from node.worker.sandbox.view import why_not_mountable

    paths = tuple(map(os.path.abspath, values))
    for path in paths:
        if problem := why_not_mountable(path):
            raise click.BadParameter(problem, context, parameter)
    return paths


def _writable(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    from node.worker.sandbox.folders import fixed_part

    offers = tuple(map(os.path.abspath, values))
    for offer in offers:
        if not os.path.isdir(fixed_part(offer)):
            raise click.BadParameter(
                f"the folder {fixed_part(offer)} does not exist; create it first", context, parameter
            )
    return offers


def sandbox_options[F: Callable[..., Any]](command: F) -> F:
    """Add the sandbox options to a command."""
    options = [
        click.option(
            "--sandbox-read",
            "wall_read",
            metavar="PATH",
            multiple=True,
            callback=_readable,
            help="File or folder that sandboxed steps may read, in addition to system files, Python and the loaded "
            "modules (docs/security/sandbox.md).",
        ),
        click.option(
            "--sandbox-write",
            "wall_write",
            metavar="FOLDER",
            multiple=True,
            callback=_writable,
            help="Folder that policies may allow sandboxed steps to write to, including its subfolders. "
            "{tenant} is replaced with the step's tenant.",
        ),
        click.option(
            "--sandbox-runners-max",
            "walled_runners_max",
            metavar="N",
            type=click.IntRange(1, 4096),
            help="Maximum number of sandboxed runners. Each serves one set of permissions.  "
            "[default: 4 per slot, and at least 16]",
        ),
    ]
    return option_group(*options)(command)


def with_sandbox_settings(worker: WorkerSettings, options: Mapping[str, Any]) -> WorkerSettings:
    """Return the worker settings with the sandbox configured from all of the `options` of `start`.

    Every file that an option names is hidden from the sandbox. CA files are the exception, because they are not secret
    and may be the system's own bundle.
    """
    values = [value for name, value in options.items() if not name.endswith("_ca")]
    given = [each for value in values for each in (value if isinstance(value, tuple) else (value,))]
    files = [each for each in given if isinstance(each, Path)] + default_config_paths(os.environ)
    files += _files_in(options["master_key_command"] or "")
    if credentials := os.environ.get("CREDENTIALS_DIRECTORY"):  # Set by systemd.
        files.append(Path(credentials))
    return replace(
        worker,
        hidden=(*worker.hidden, *map(os.path.abspath, files)),
        wall_read=options["wall_read"],
        wall_write=options["wall_write"],
        walled_runners_max=options["walled_runners_max"] or 0,
    )


def _files_in(command: str) -> list[Path]:
    """Return the files that a command mentions, including in `--from=FILE` or an embedded shell line.

    Installed programs are excluded, because one may be the Python that steps run on.
    """
    words = [part for word in shlex.split(command) for part in (word, *re.split(r"[\s=<|;&()'\"]", word))]
    files = [Path(word) for word in dict.fromkeys(words) if os.path.isfile(word)]
    return [each for each in files if not (each.parent.name in ("bin", "sbin") and os.access(each, os.X_OK))]
