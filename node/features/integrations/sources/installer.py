"""Installs a package without an upload: this node collects its wheels, as `integrations add` does on a client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from node.api.call import Call
from node.api.responses.problems import ApiError
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.errors import StorageFull
from node.features.integrations.packages.api import PackageBody, WheelSent, store_wheel
from node.features.integrations.packages.background import PackageService
from node.features.integrations.packages.installation import install_package
from node.features.integrations.sources.errors import WheelsUnavailable
from node.features.integrations.sources.package_index import PackageIndex
from node.features.integrations.sources.package_wheels import WheelCollector
from node.system.daemon_threads import run_in_daemon_thread

_INDEX_ADVICE: Final = "Check that the node can reach a package index, or upload the wheels instead."
_FOLDER_ADVICE: Final = "Ask the maintainer of the wheels to fix them, or upload others instead."


@asynccontextmanager
async def scratch_folder(call: Call) -> AsyncIterator[Path]:
    """Yield a temporary folder for `install`. The node runs one installation at a time."""
    service = call.node.service(PackageService)
    service.check_may_add()
    try:
        async with service.add_lock, service.folders.scratch() as scratch:
            yield scratch
    except OSError as error:
        raise StorageFull(f"the wheels cannot be written to the data directory: {error.strerror}") from error


async def install(
    call: Call, scratch: Path, source: str, *, folders: Sequence[Path] = (), lock: Path | None = None
) -> tuple[str, bool]:
    """Add a package to the cluster, and return (its pin, whether the version is new).

    `source` is a requirement or the path of a wheel. With `folders`, no package index is contacted.
    """
    call = await call.in_partition(DEFAULT_PARTITION)
    service = call.node.service(PackageService)
    machines = [machine for machine, _ in (await service.machines()).kinds]
    await call.node.catalog.refresh()
    stored = list(call.node.catalog.rows.values())

    def collect() -> tuple[str, dict[Path, list[str]]]:
        index = PackageIndex(scratch, is_off=bool(folders))
        collector = WheelCollector(source, index, folders=folders, lock=lock)
        pins = {
            row.described.version: [f"{each.name}=={each.version}" for each in row.wheels]
            for row in stored
            if row.described.name == collector.name
        }
        return collector.name, collector.wheels(machines, stored_pins=pins, partial=False)

    try:
        name, paths = await run_in_daemon_thread(collect)
    except WheelsUnavailable as error:
        advice = _FOLDER_ADVICE if folders else _INDEX_ADVICE
        raise ApiError("package_invalid", error.reason, what_to_do=advice) from None
    wheels = []
    for path, kinds in paths.items():
        wheel = await store_wheel(call, path.name, path, (await asyncio.to_thread(path.stat)).st_size)
        wheels.append(WheelSent(wheel.file, wheel.payload, wheel.sha256, machines=kinds))
    return await install_package(call, service, PackageBody(wheels, name))
