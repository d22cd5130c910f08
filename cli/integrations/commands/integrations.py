"""Add, list, remove or create integration packages (Python wheels)."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.integrations.package_scaffold import new_command
from cli.integrations.package_upload import add_package
from cli.ui.output import (
    abbreviate_list,
    age_text,
    note,
    one_line,
    print_json,
    print_table,
    report_result,
    size_text,
)
from thaiyyal.api.integrations.packages import Package

SECTION = "Build"
ORDER = 30

_KINDS: Final = {"steps": "step", "connections": "connection", "triggers": "trigger"}

command = CommandGroup()
command.add_command(new_command)


@command.command("add")
@click.argument("source")
@click.option(
    "--find-links",
    "folders",
    multiple=True,
    metavar="DIR",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Wheels that go before those of an index; may be repeated.",
)
@click.option(
    "--index-url",
    metavar="URL",
    help="The index to ask, in the place of PyPI. The cluster never hears of it.",
)
@click.option("--no-index", is_flag=True, help="Ask no index.")
@click.option(
    "--lock",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Only wheels that this pylock.toml has, with its hashes.",
)
@click.option("--partial", is_flag=True, help="Also if some nodes have no build; they get no steps of it.")
@change_request_options
@node_option
@json_option
def add_command(
    source: str,
    folders: tuple[Path, ...],
    index_url: str | None,
    no_index: bool,
    lock: Path | None,
    partial: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Add a package and its dependencies to every node, without restarts.

    SOURCE is NAME or NAME==VERSION, a wheel, a folder of wheels, or a folder with a pyproject.toml, which is built
    locally. Add the same version again to supply wheels for another Python version or processor, or to repair damaged
    ones.

    The exit status is 1 if a live node does not have the package afterwards.
    """
    package = add_package(
        addresses, source, folders=folders, index_url=index_url, no_index=no_index, lock=lock, partial=partial
    )
    has = "; ".join(
        f"{kind} {abbreviate_list(names)}" for kind in _KINDS if (names := getattr(package, kind))
    )
    report_result(
        f"{package.pin} is on {_ready(package)} nodes: {one_line(has)}", _object(package), as_json=as_json
    )
    for node, reason in package.lacking.items():
        note(f"{node} lacks it: {one_line(reason)}")
    if package.lacking and not partial:
        raise SystemExit(exits.NOT_OK)


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List package versions and how many nodes have each."""
    packages = call_node(addresses, lambda client: client.packages.list())
    if as_json:
        print_json({"packages": list(map(_object, packages))})
    elif not packages:
        note("no packages; add one: thaiyyal-node integrations add NAME")
    else:
        rows = [
            (
                one.name,
                one.version,
                _ready(one),
                len(one.steps),
                size_text(one.bytes),
                age_text(one.added_at),
                one.summary,
            )
            for one in packages
        ]
        print_table(
            ("NAME", "VERSION", "NODES", "STEPS", "SIZE", "ADDED", "SUMMARY"), rows, drops=("SIZE", "ADDED")
        )


@command.command("show")
@click.argument("name", metavar="NAME[==VERSION]")
@click.option("--lock", "as_lock", is_flag=True, help="Print its pylock.toml: every wheel with its hash.")
@node_option
@json_option
def show_command(name: str, as_lock: bool, addresses: list[str], as_json: bool) -> None:
    """Show a package's contents, its status on each node, and what uses it."""
    package = call_node(addresses, lambda client: client.packages.get(name))
    if as_lock:
        click.echo(package.lock, nl=False)
        return
    if as_json:
        print_json(_object(package))
        return
    rows = [
        ("package", package.pin, package.summary),
        ("added", age_text(package.added_at), f"by {package.added_by}"),
    ]
    for kind, word in _KINDS.items():
        described = (package.described or {})[kind]
        rows += [(word, each, described[each]["does"].partition("\n")[0]) for each in sorted(described)]
    libraries = {f"{each['name']}=={each['version']}": each["license"] for each in package.wheels or ()}
    rows += [("library", pin, licence) for pin, licence in libraries.items() if pin != package.pin]
    rows += [("node", each.node, each.state) for each in package.nodes]
    needs = package.needed_by or ()
    rows += [("needed by", each["name"], f"{each['kind']} of tenant {each['tenant']}") for each in needs]
    if more := (package.needed_total or 0) - len(needs):
        rows.append(("needed by", f"{more} more", ""))
    print_table(("WHAT", "NAME", "ABOUT"), rows, whole=("NAME",))
    for node, reason in package.lacking.items():
        note(f"{node} lacks it: {one_line(reason)}")


@command.command("delete")
@click.argument("name", metavar="NAME[==VERSION]")
@click.option(
    "--drop-versions",
    is_flag=True,
    help="With the old versions of workflows that have it, in all tenants; no rollback leads to them any more.",
)
@change_request_options
@node_option
def remove_command(name: str, drop_versions: bool, addresses: list[str]) -> None:
    """Remove a package version from every node, unless it is in use."""
    call_node(addresses, lambda client: client.packages.remove(name, drop_versions=drop_versions))
    note(f"{name} is removed")


def _ready(package: Package) -> str:
    return f"{sum(each.state == 'ready' for each in package.nodes)} of {len(package.nodes)}"


def _object(package: Package) -> dict[str, Any]:
    return {name: value for name, value in asdict(package).items() if value is not None}
