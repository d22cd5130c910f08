"""Run your project on this machine, and reload it when you save a file.

In a project (see `thaiyyal-node init`), this starts one node and registers the project's workflows, Python steps and
schedules. HTTP requests, secrets and integrations need no further setup. The data is stored in .thaiyyal/ between runs.

Outside a project, give Python files or folders as PATH. This starts one temporary node, and deploys their workflows
whenever you save them. Without PATH, this starts a temporary cluster of three nodes. Each node is a separate process,
so you can stop one with `kill -9` and see how the cluster responds.

You can also pass the options of `thaiyyal-node start`, such as --slots, --load or --no-allow-private, or set them in
the [dev] table of thaiyyal.toml. Press Ctrl-C to stop.

A second Ctrl-C kills the nodes immediately. If a node fails to start, the exit status is 5.

\b
Example:
  thaiyyal-node dev
  thaiyyal-node dev shop.py
  thaiyyal-node dev --nodes 3 --verbose
"""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from cli.common import exits
from cli.project.dev_lock import dev_lock
from cli.project.layout import find_project
from cli.project.master_key import create_state_folder
from cli.server.dev_cluster import DevCluster, assign_regions, create_dev_nodes, nodes_max, running_nodes
from cli.server.dev_options import forwarded_options, node_values, start_arguments
from cli.server.init_process import fork_if_pid_1
from cli.server.region_options import read_region
from cli.ui.output import note
from node.identity.site_file import SiteDamaged
from node.language.policies.regions import regions_max
from node.system.addresses import parse_address

SECTION = "Everyday commands"
ORDER = 20


def _regions(context: click.Context, parameter: click.Parameter, text: str | None) -> list[str]:
    names = [name.strip() for name in text.split(",")] if text else []
    if "" in names:
        raise click.BadParameter(f"{text!r} contains an empty name; use the form eu-west,us-east")
    return [read_region(context, parameter, name) for name in names]


@click.command(params=[*forwarded_options()])
@click.argument("paths", metavar="[PATH]...", nargs=-1, type=click.Path(exists=True, path_type=Path))
@click.option(
    "--nodes",
    type=click.IntRange(1, nodes_max),
    help="Number of nodes.  [default: 1 in a project or with PATH, otherwise 3]",
)
@click.option(
    "--workers", type=click.IntRange(0, nodes_max - 1), default=0, show_default=True,
    help="Number of those nodes that only run tasks and never vote.",
)  # fmt: skip
@click.option(
    "--regions", metavar="A,B", callback=_regions,
    help="Spread the nodes over these regions. No network latency is simulated.",
)  # fmt: skip
@click.option(
    "--witness", metavar="REGION", callback=read_region, help="Make the last node a witness in this region."
)
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path),
    help="Store the data here, and resume from it next time.  "
    "[default: .thaiyyal/dev in a project, otherwise a temporary directory]",
)  # fmt: skip
@click.option("--keep", is_flag=True, help="Do not delete the temporary directory on exit.")
@click.option(
    "--api-port", type=click.IntRange(1024, 65000),
    help="API port of the first node. Each further node adds 10, and ports in use are skipped.  [default: 7410]",
)  # fmt: skip
@click.option(
    "--config", metavar="FILE", type=click.Path(exists=True, dir_okay=False, path_type=Path), hidden=True
)
@click.option("--verbose", "-v", is_flag=True, help="Show the nodes' logs.")
def command(
    paths: tuple[Path, ...],
    nodes: int | None,
    workers: int,
    regions: list[str],
    witness: str,
    keep: bool,
    api_port: int | None,
    config: Path | None,
    verbose: bool,
    **forwarded: Any,
) -> None:
    project = find_project()
    if project and paths:
        raise click.UsageError("in a project, `dev` takes no PATH; put the Python files in workflows/")
    nodes = nodes or (1 if project or paths else 3)
    _check_roles(nodes, workers, regions, witness)
    values = node_values(click.get_current_context(), project, config)
    host, port = parse_address(values.pop("api", "127.0.0.1:7410"))
    fork_if_pid_1()
    with ExitStack() as stack:
        chosen = values.pop("data_dir", None)
        data = _DataDirectory(Path(chosen or tempfile.mkdtemp(prefix="thaiyyal-dev-")), keep or bool(chosen))
        directory = stack.enter_context(_using(data, quiet=bool(project)))
        if project is not None:
            from cli.server.dev_project import ProjectCluster, ensure_master_key

            create_state_folder(project)
            lock_file = stack.enter_context(dev_lock(project))
            if values.get("master_key_file") == str(project.master_key):
                ensure_master_key(project, directory)
        if values.keys() & {"master_key_file", "master_key_command"}:
            os.environ.pop("THAIYYAL_MASTER_KEY", None)  # A node accepts only one source of keys.
        directory.mkdir(parents=True, exist_ok=True)
        children = create_dev_nodes(directory, nodes, api_port or port or 7410, host, movable=bool(project))
        assign_regions(children, regions, witness)
        options, for_steps = start_arguments(values)
        cluster: DevCluster
        if paths:
            from cli.server.dev_project import ScriptCluster

            cluster = ScriptCluster(paths, children, workers, options, for_steps=for_steps, verbose=verbose)
        elif project is None:
            cluster = DevCluster(children, workers, options, for_steps=for_steps, verbose=verbose)
        else:
            print(*(child.api for child in children), file=lock_file)
            cluster = ProjectCluster(
                project, children, workers, options, for_steps=for_steps, verbose=verbose
            )
        status = asyncio.run(cluster.run())
        data.is_retained |= cluster.all_nodes_exited  # The user may want to start them again.
    if status:
        raise SystemExit(status)


def _check_roles(nodes: int, workers: int, regions: list[str], witness: str) -> None:
    if witness and (not regions or workers >= nodes - 1):
        raise click.UsageError(
            "--witness needs --regions for the other nodes, and at least one of them must be a voter. For example: "
            "--nodes 5 --regions eu,us --witness ap"
        )
    if len({*regions, witness} - {""}) > regions_max:
        raise click.UsageError(f"a cluster can have at most {regions_max} regions")
    if workers >= nodes:
        raise click.UsageError("at least one node must be a voter, so --workers must be less than --nodes")


@dataclass(slots=True)
class _DataDirectory:
    path: Path
    is_retained: bool


@contextmanager
def _using(data: _DataDirectory, *, quiet: bool) -> Iterator[Path]:
    """Yield the directory, and turn errors with its files into `exits.Stop`.

    At the end, the directory is deleted unless it is retained or a node still uses it.
    """
    directory = data.path
    try:
        yield directory
    except SiteDamaged as error:
        raise exits.Stop(error.message, exits.DATA_UNUSABLE) from None
    except BrokenPipeError:
        raise
    except OSError as error:
        raise exits.Stop(
            f"{error.filename or directory}: {error.strerror or error}", exits.CANNOT_START
        ) from None
    finally:
        if not data.is_retained and (running := running_nodes(directory)):
            note(f"These nodes were started by another command, and are still running: {', '.join(running)}")
            data.is_retained = True
        if not data.is_retained:
            shutil.rmtree(directory, ignore_errors=True)
        elif not quiet:
            note(f"The data and logs are in {directory}")
