"""Installs the packages that a template needs, and defines `templates add-integrations`.

First-party packages ship with this program; others come from the catalogue's `packages/` folder. The package itself is
never fetched from an index, because its name is only inferred from a step type and could belong to anyone there.
"""

from __future__ import annotations

import re
import shlex
import tempfile
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any, cast

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.integrations.package_upload import add_package
from cli.templates.browse import fetch_template, full_name, short_name, template_argument
from cli.ui.output import note, print_json
from cli.ui.text import one_line
from node.features.integrations.sources.bundled_wheels import build_bundled_wheel
from node.features.templates.format.requirements import FIRST_PARTY_PREFIX, PACKAGE_REQUIREMENT
from thaiyyal import Client
from thaiyyal.api.templates.calls import JsonObject


@click.command("add-integrations")
@template_argument
@change_request_options
@node_option
@json_option
def add_packages_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Add the missing integrations that a template needs.

    Requires a cluster admin. A package is code that can read the connections of every tenant that uses it, so add only
    packages that you trust.

    \b
    Example:
      thaiyyal-node templates add-integrations orders-to-sheet
    """
    template = fetch_template(addresses, name)
    pins = [each.pin for each in call_node(addresses, lambda client: client.packages.list())]
    installed = {*pins, *(each.partition("==")[0] for each in pins)}
    missing = [each for each in template["needs"]["packages"] if each not in installed]
    add_packages(addresses, template, missing)
    if as_json:
        print_json({"template": full_name(template), "added": missing})
    elif not missing:
        note(f"the cluster already has all integrations that {short_name(template)} needs")


def is_cluster_admin(addresses: list[str]) -> bool:
    """Return whether the caller's role and policies grant `cluster:admin`."""
    return "cluster:admin" in call_node(addresses, lambda client: client.access.whoami())["permissions"]


def describe_package_source(template: JsonObject, package: str) -> str:
    """Return the package name with its source and signer, so that the user can decide whether to trust it."""
    if package.startswith(FIRST_PARTY_PREFIX):
        return f"{package} (bundled)"
    signer = template["signer"]
    signed = f"signed by {signer['fingerprint']}" if signer else "unsigned"
    return f"{package} (from the catalogue {template['catalogue']}, {signed})"


def add_packages_hint(addresses: list[str], template: JsonObject) -> str:
    """Return the command for an admin to run. It names the tenant if the catalogue may be private to it."""
    tenant = call_node(addresses, lambda client: client.access.whoami())["tenant"]
    is_seen = template["catalogue"] == "built-in" or tenant == "default"
    where = "" if is_seen else f"THAIYYAL_TENANT={shlex.quote(tenant)} "
    return f"{where}thaiyyal-node templates add-integrations {full_name(template)}"


def add_packages(addresses: list[str], template: JsonObject, packages: Sequence[str]) -> None:
    """Add each `NAME` or `NAME==VERSION` to the cluster. Exits the command if one is unavailable."""
    for package in packages:
        if not PACKAGE_REQUIREMENT.fullmatch(package):
            text = (
                f"{full_name(template)} requires {package[:200]!r}, which is neither NAME nor NAME==VERSION"
            )
            raise exits.Stop(f"{text}: contact the maintainer of the catalogue", exits.NOT_OK)
    with tempfile.TemporaryDirectory(prefix="thaiyyal-packages-") as scratch:
        for package in packages:
            if wheel := build_bundled_wheel(package, Path(scratch)):
                added = add_package(addresses, str(wheel))
            elif package.startswith(FIRST_PARTY_PREFIX):
                text = f"{package} is not bundled, and packages with this prefix never come from a catalogue"
                how = "an admin can add it from the sources of that release: thaiyyal-node integrations add FOLDER"
                raise exits.Stop(one_line(f"{text}; {how}"), exits.NOT_OK)
            else:
                note(one_line(f"adding {describe_package_source(template, package)}"))
                folder = Path(tempfile.mkdtemp(dir=scratch))
                lock = call_node(addresses, partial(_download, template["catalogue"], package, folder))
                # a bare name could be mistaken for a local folder
                requirement = package if "==" in package else f"{package}>=0"
                added = add_package(addresses, requirement, folders=[folder], lock=lock, no_index=True)
            note(f"{added.pin} is added")
            for node, reason in added.lacking.items():
                note(one_line(f"warning: not installed on {node}: {reason}"))


async def _download(catalogue: str, package: str, folder: Path, client: Client) -> Path | None:
    """Download the wheels of a package and its dependencies into `folder`, and return the lock file, if any."""
    from node.features.integrations.sources.package_index import read_lock

    name = package.partition("==")[0]
    files = [each["file"] for each in await client.templates.package_files(catalogue)]
    files = [each for each in files if re.fullmatch(r"\w[\w.+!-]*", each)]
    wheels = [each for each in files if each.endswith(".whl")]
    if not any(re.sub(r"[_.]+", "-", each.partition("-")[0]).lower() == name for each in wheels):
        text = f"the catalogue {catalogue} has no wheel for {package}; an admin who knows a trusted source can add it"
        raise exits.Stop(
            one_line(f"{text}: thaiyyal-node integrations add {shlex.quote(package)}"), exits.NOT_OK
        )

    async def fetch(file: str) -> Path:
        with (folder / file).open("wb") as written:
            async with aclosing(cast(Any, client.templates.package_file(catalogue, file))) as parts:
                async for part in parts:
                    written.write(part)
        return folder / file

    locks = [each for each in (f"pylock.{name}.toml", "pylock.toml") if each in files]
    lock = await fetch(locks[0]) if locks else None
    try:
        locked = (
            {each.file for each in read_lock(lock.read_text("utf-8-sig"), folder)} if lock else set(wheels)
        )
    except ValueError as error:
        raise exits.Stop(
            one_line(f"packages/{locks[0]} of {catalogue} is not a valid lock file: {error}"), exits.NOT_OK
        ) from None
    for file in sorted(locked.intersection(wheels)):
        await fetch(file)
    return lock
