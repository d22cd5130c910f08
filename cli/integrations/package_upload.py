"""Collects the wheels of a package and its dependencies, and uploads them to the cluster."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from cli.common import exits
from cli.common.node_calls import call_node
from cli.ui.output import note
from cli.ui.text import abbreviate_list, count_text, size_text, strip_control_chars
from cli.ui.wait_notices import waiting_for
from node.features.integrations.sources import bundled
from thaiyyal import Client
from thaiyyal.api.integrations.packages import Package

if TYPE_CHECKING:
    from cli.integrations.uv_project import UvProject
    from node.features.integrations.sources.package_index import PackageIndex


@contextmanager
def using_index(scratch: Path, url: str | None = None, is_off: bool = False) -> Iterator[PackageIndex]:
    """Yield a package index that prints its progress. End the command if the block cannot collect its wheels."""
    from node.errors import RequestInvalid
    from node.features.integrations.sources.errors import SourceUnusable
    from node.features.integrations.sources.package_index import PackageIndex

    try:
        yield PackageIndex(scratch, url, is_off, note, waiting_for)
    except (RequestInvalid, OSError) as error:
        status = exits.USAGE if isinstance(error, SourceUnusable) else exits.NOT_OK
        raise exits.Stop(strip_control_chars(str(error)), status) from None


def add_package(
    addresses: list[str],
    source: str,
    *,
    folders: Sequence[Path] = (),
    index_url: str | None = None,
    no_index: bool = False,
    lock: Path | None = None,
    partial: bool = False,
    is_bundled: bool = False,
) -> Package:
    """Add a package, given the arguments of `integrations add`. End the command if its wheels are unavailable."""
    import msgspec

    from cli.integrations.project_wheels import ProjectCollector, with_indexes_of
    from cli.integrations.uv_project import has_uv_settings, read_project
    from node.features.integrations.packages.machines import MachineKind
    from node.features.integrations.sources.package_wheels import VersionNotBundled, WheelCollector

    members = call_node(addresses, lambda client: client.packages.machines())
    if members["unasked"]:
        note(f"skipping these nodes, because they are down: {abbreviate_list(members['unasked'])}")
    with tempfile.TemporaryDirectory(prefix="thaiyyal-packages-") as scratch:
        with using_index(Path(scratch), index_url, no_index) as index:
            try:
                if os.path.isfile(file := Path(source, "pyproject.toml")) and has_uv_settings(file):
                    project = read_project(file.parent, owner=file)
                    collector: WheelCollector = ProjectCollector(
                        source, index, project, folders=folders, lock=lock
                    )
                else:
                    indexes = with_indexes_of(None if os.path.isfile(file) else Path(), index)
                    collector = WheelCollector(
                        source, indexes, folders=folders, lock=lock, is_bundled=is_bundled
                    )
                stored_pins = call_node(addresses, lambda client: _stored_pins(client, collector.name))
                wheels = collector.wheels(
                    msgspec.convert(members["machines"], list[MachineKind]),
                    stored_pins=stored_pins,
                    partial=partial,
                )
            except (
                VersionNotBundled
            ) as error:  # A script may add a version again after the program was upgraded.
                for stored in call_node(addresses, lambda client: client.packages.list()):
                    if stored.name == error.name and stored.version in error.specifier:
                        return call_node(addresses, lambda client: client.packages.get(stored.pin))  # noqa: B023
                raise
        size = size_text(sum(path.stat().st_size for path in wheels))
        note(f"uploading {count_text(len(wheels), 'wheel')} ({size})")
        with waiting_for(f"the nodes to check and unpack {collector.name}"):
            return call_node(
                addresses, lambda client: client.packages.add(wheels, name=collector.name, partial=partial)
            )


async def add_integration(client: Client, name: str, folder: Path | None = None) -> Package:
    """Add the bundled integration with this short name, such as `sqlite`. Raises `Stop` or a client error.

    Its dependencies come from the indexes of the project in `folder`.
    """
    package = bundled.integrations()[name].package
    return await resolve_and_add(
        client, f"{package}>=0", package, await _stored_pins(client, package), folder
    )


async def resolve_and_add(
    client: Client,
    source: str,
    package: str,
    stored_pins: Mapping[str, Sequence[str]],
    project: UvProject | Path | None = None,
) -> Package:
    """Add a requirement or a wheel with its dependencies.

    `stored_pins` is as for `WheelCollector.wheels`, and `project` as for `collector_for`.
    """
    import msgspec

    from cli.integrations.project_wheels import collector_for
    from node.features.integrations.packages.machines import MachineKind

    machines = msgspec.convert((await client.packages.machines())["machines"], list[MachineKind])

    def collect(scratch: Path) -> dict[Path, list[str]]:
        with using_index(scratch) as index:
            collector = collector_for(source, index, project)
            return collector.wheels(machines, stored_pins=stored_pins, partial=False)

    with tempfile.TemporaryDirectory(prefix="thaiyyal-packages-") as scratch:
        return await client.packages.add(await asyncio.to_thread(collect, Path(scratch)), name=package)


async def _stored_pins(client: Client, name: str) -> dict[str, list[str]]:
    """Return the pinned dependencies of each version of the package that the cluster already has."""
    versions = [
        await client.packages.get(each.pin) for each in await client.packages.list() if each.name == name
    ]
    return {
        one.version: [f"{each['name']}=={each['version']}" for each in one.wheels or ()] for one in versions
    }
