"""Options of `start` that say where a node stands: `--region`, `--home`, and what goes with `--role witness`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

import click

from node.sites import Site

Command = TypeVar("Command", bound=Callable[..., Any])


def read_region(context: click.Context, parameter: click.Parameter, name: str | None) -> str:
    """For an option that names one; "" when it is not given."""
    if not name:
        return ""
    from workflow.regions import checked_region

    try:
        return checked_region(name)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


_OPTIONS: Final = (
    click.option(
        "--region",
        metavar="NAME",
        callback=read_region,
        help="Where this node stands, such as eu-west; it keeps that. With three regions any one may be lost "
        "(docs/regions.md).",
    ),
    click.option(
        "--home",
        metavar="REGION",
        callback=read_region,
        help="The leader stands there when it can. Give all voters the same.  [default: the region with most work]",
    ),
)


def site_options(command: Command) -> Command:
    """Both, in the order of the help."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def site_settings(options: dict[str, Any]) -> Site:
    """Takes its own out of `options`, and leaves the role that the cluster knows a witness by. Raises
    click.UsageError."""
    site = Site(options.pop("region"), options["role"] == "witness", options.pop("home"))
    if site.is_witness:
        options["role"] = "voter"
    if site.is_witness and not site.region:
        raise click.UsageError("--role witness needs --region NAME: it is the vote of a third region")
    if site.home and not site.region:
        raise click.UsageError("--home goes with --region NAME, the region in which this node stands")
    return site
