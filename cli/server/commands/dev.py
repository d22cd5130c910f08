"""Run a development cluster on this machine, until Ctrl-C.

Each node is a separate process, so you can stop one with `kill -9` and see how the cluster responds.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from pathlib import Path

import click

from cli.common import exits
from cli.server.dev_cluster import DevCluster, assign_regions, create_dev_nodes, nodes_max
from cli.server.init_process import fork_if_pid_1
from cli.server.region_options import read_region
from cli.ui.output import note
from node.language.policies.regions import regions_max
from node.site_file import SiteDamaged

SECTION = "Everyday commands"
ORDER = 20


def _regions(context: click.Context, parameter: click.Parameter, text: str | None) -> list[str]:
    names = [name.strip() for name in text.split(",")] if text else []
    if "" in names:
        raise click.BadParameter(f"{text!r} has an empty name; write them as eu-west,us-east")
    return [read_region(context, parameter, name) for name in names]


@click.command()
@click.option(
    "--nodes", type=click.IntRange(1, nodes_max), default=3, show_default=True, help="How many in all."
)
@click.option(
    "--workers", type=click.IntRange(0, nodes_max - 1), default=0, show_default=True,
    help="So many of them run tasks only and never vote.",
)  # fmt: skip
@click.option(
    "--regions", metavar="A,B", callback=_regions,
    help="The nodes stand in these, in turn. Nothing is slower between them.",
)  # fmt: skip
@click.option("--witness", metavar="REGION", callback=read_region, help="The last node is a witness, there.")
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path),
    help="Keep the cluster here and go on with it next time.  [default: a temporary directory, removed at the end]",
)  # fmt: skip
@click.option("--keep", is_flag=True, help="Do not remove the temporary directory.")
@click.option(
    "--slots", type=click.IntRange(1, 1024), default=1, show_default=True, help="Runner processes per node."
)
@click.option("--api-port", type=click.IntRange(1024, 65000), default=7410, show_default=True,
              help="Of the first node; the others take 10, 20 … more. What is in use is left out.")  # fmt: skip
@click.option("--load", "modules", metavar="MODULE", multiple=True, help="As for `start`.")
@click.option("--allow-http/--no-allow-http", default=False, help="As for `start`.")
@click.option("--allow-localhost/--no-allow-localhost", default=False, help="As for `start`.")
@click.option("--allow-private/--no-allow-private", default=False, help="As for `start`.")
@click.option("--secret-stores", metavar="FILE", type=click.Path(exists=True, dir_okay=False, path_type=Path),
              help="As for `start`.")  # fmt: skip
@click.option("--insecure", is_flag=True, help="No TLS between the nodes.")
@click.option("--verbose", "-v", is_flag=True, help="Show the nodes' logs, a name before each line.")
def command(
    nodes: int,
    workers: int,
    regions: list[str],
    witness: str,
    data_dir: Path | None,
    keep: bool,
    slots: int,
    api_port: int,
    modules: tuple[str, ...],
    allow_http: bool,
    allow_localhost: bool,
    allow_private: bool,
    secret_stores: Path | None,
    insecure: bool,
    verbose: bool,
) -> None:
    if witness and (not regions or workers >= nodes - 1):
        raise click.UsageError(
            "--witness needs --regions for the others, of which one has to lead, such as: "
            "--nodes 5 --regions eu,us --witness ap"
        )
    if len({*regions, witness} - {""}) > regions_max:
        raise click.UsageError(f"a cluster has {regions_max} regions at most")
    if workers >= nodes:
        raise click.UsageError("one node at least has to vote: give fewer --workers than --nodes")
    for_steps = ["--slots", str(slots), *(part for module in modules for part in ("--load", module))]
    for_steps += ["--secret-stores", str(secret_stores.absolute())] if secret_stores else []
    options = ["--log-format", "json"]
    options += ["--allow-http"] * allow_http + ["--allow-localhost"] * allow_localhost
    options += ["--allow-private"] * allow_private + ["--insecure"] * insecure
    temporary = data_dir is None
    directory = data_dir or Path(tempfile.mkdtemp(prefix="thaiyyal-dev-"))
    try:
        directory.mkdir(parents=True, exist_ok=True)
        children = create_dev_nodes(directory, nodes, api_port)
        assign_regions(children, regions, witness)
        fork_if_pid_1()
        status = asyncio.run(
            DevCluster(children, workers, options, for_steps=for_steps, verbose=verbose).run()
        )
    except SiteDamaged as error:
        raise exits.Stop(error.message, exits.DATA_UNUSABLE) from None
    except OSError as error:
        raise exits.Stop(
            f"{error.filename or directory}: {error.strerror or error}", exits.CANNOT_START
        ) from None
    finally:
        if temporary and not keep:
            shutil.rmtree(directory, ignore_errors=True)
        else:
            note(f"data and logs are in {directory}")
    if status:
        raise SystemExit(status)
