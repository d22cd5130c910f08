"""Options of `start` for a node's location: `--region`, `--home`, and the checks for `--role witness`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click

from cli.common import exits
from cli.common.options import option_group
from cli.server.settings import precedence
from node.identity.sites import Site

WORKER_OPTIONS: Final = (
    *("slots", "slots_min", "slots_max", "resources", "queues", "labels"),
    *("modules", "runner_user", "secret_stores"),
)
"""Options that are rejected for a witness, because it runs no steps.

Step limits are still accepted, so that one configuration file can serve all nodes.
"""
_SOURCE_SUFFIXES: Final = ("", " (in the environment)", " (in the configuration file)")


def read_region(context: click.Context, parameter: click.Parameter, name: str | None) -> str:
    """Validate an option that names a region. Return "" if it was omitted."""
    if not name:
        return ""
    from node.language.policies.regions import checked_region

    try:
        return checked_region(name)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


site_options: Final = option_group(
    click.option(
        "--region",
        metavar="NAME",
        callback=read_region,
        help="This node's region, such as eu-west. The node remembers it. A cluster in three regions survives the "
        "loss of any one (docs/operations/regions.md).",
    ),
    click.option(
        "--home",
        metavar="REGION",
        callback=read_region,
        help="Preferred region of the leader. Use the same value on all voters.  "
        "[default: the region with the most work]",
    ),
)


def site_settings(data_dir: Path, options: dict[str, Any]) -> Site:
    """Combine the region options with the values saved in the data directory.

    This removes the region options from `options`, and changes the role `witness` to `voter`, which is how the cluster
    sees it. Raises `click.UsageError` or `exits.Stop`.
    """
    from node.identity.site_file import SiteDamaged, SiteRefused, load_site, resolve_site

    explicit = _explicit_options()
    requested = Site(options.pop("region"), options["role"] == "witness", options.pop("home"))
    try:
        known = load_site(data_dir)
        if known is not None and "role" not in explicit:
            requested = requested._replace(is_witness=known.is_witness)
        site = resolve_site(data_dir, requested)
    except SiteRefused as error:
        raise exits.Stop(error.message, exits.USAGE) from None
    except SiteDamaged as error:
        raise exits.Stop(error.message, exits.DATA_UNUSABLE) from None
    except OSError as error:
        text = f"cannot use the data directory: {error.filename}: {error.strerror or error}"
        raise exits.Stop(text, exits.USAGE) from None
    if site.home and not site.region:
        raise click.UsageError("--home needs --region NAME, the region of this node")
    if site.is_witness:
        _check_witness(site, explicit, joins=known is not None or bool(options["join"]))
        options["role"] = "voter"
    return site


def _explicit_options() -> dict[str, str]:
    """Map the name of each explicitly set parameter to its flag and source, for error messages."""
    context = click.get_current_context()
    explicit = {}
    for option in context.command.params:
        name = str(option.name)
        source = precedence(context, name)
        if source < len(_SOURCE_SUFFIXES):
            explicit[name] = option.opts[0] + _SOURCE_SUFFIXES[source]
    return explicit


def _check_witness(site: Site, explicit: Mapping[str, str], *, joins: bool) -> None:
    if not site.region:
        raise click.UsageError(
            "--role witness needs --region NAME, because a witness votes for a third region"
        )
    if not joins:
        raise click.UsageError(
            "the first start with --role witness needs --join HOST:PORT, because a witness never leads and "
            "cannot create a cluster"
        )
    if needless := [explicit[name] for name in WORKER_OPTIONS if name in explicit]:
        raise click.UsageError(f"a witness runs no steps, so remove {', '.join(needless)}")
