"""`client.packages`: manages the step packages of the cluster.

    package = await client.packages.add(Path("wheels").glob("*.whl"))  # including its dependencies
    print(package.pin, package.steps, package.lacking)

The client does not resolve dependencies from an index. Use `thaiyyal-node integrations add` for that.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

from thaiyyal._backoff import Backoff
from thaiyyal._generated.integrations_packages import PackageFields, PackageRequests
from thaiyyal._generated.integrations_packages import PackageOnNode as PackageOnNode
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal.files import File

_RESPONSE_TIMEOUT_S: Final = 900.0  # a node unpacks and tests a package before it responds

Wheels = Iterable[Path | str] | Mapping[Path, Sequence[str]]
"""Wheel paths, or a mapping from each path to the names of the platforms that it was resolved for."""


class Package(PackageFields):
    """One version of a package. `pin` is `name==version`. The fields that can be None are not set in lists."""

    __slots__ = ()

    @property
    def lacking(self) -> dict[str, str]:
        """The nodes that are up but do not have the package, each with the reason."""
        return {each.node: each.reason for each in self.nodes if each.state in ("unpacking", "lacking")}


class PackageCalls(PackageRequests):
    """The methods of `client.packages`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def add(
        self, wheels: Wheels, *, name: str | None = None, partial: bool = False, wait_s: float = 300.0
    ) -> Package:
        """Upload and install a package, and wait up to `wait_s` for the nodes to unpack it.

        `name` selects the package if several wheels define steps. `partial` accepts it even if some nodes have no
        compatible build. An unreadable wheel raises `OSError`.
        """
        uploaded = []
        for wheel in wheels:
            content = File(await asyncio.to_thread(Path(wheel).read_bytes), "application/zip")
            path = f"/v1/wheels/{quote(Path(wheel).name, safe='')}"
            stored = await self._connection.call("PUT", path, body=content, answer_s=_RESPONSE_TIMEOUT_S)
            machines = [*wheels[wheel]] if isinstance(wheels, Mapping) else []  # type: ignore[index]
            uploaded.append({**stored, "sha256": hashlib.sha256(content).hexdigest(), "machines": machines})
        body = {"wheels": uploaded, "name": name, "partial": partial}
        package = decode(
            Package,
            await self._connection.call("POST", "/v1/packages", body=body, answer_s=_RESPONSE_TIMEOUT_S),
        )
        deadline, backoff = time.monotonic() + wait_s, Backoff(0.02, 1.0, 1.5)
        while any(each.state == "unpacking" for each in package.nodes) and time.monotonic() < deadline:
            await asyncio.sleep(backoff.advance())
            package = await self.get(package.pin)
        return package

    async def get(self, name: str) -> Package:
        """Return a package by its pin, or the newest version of a name. An unknown one fails with `not_found`."""
        return decode(Package, await self._connection.call("GET", _path(name)))

    async def remove(self, name: str, *, drop_versions: bool = False) -> None:
        """Remove a package by its pin, or by name if it has only one version.

        This fails with `conflict` while the package is in use. `drop_versions` also deletes the old workflow versions
        that use it.
        """
        path = _path(name) + ("?drop_versions=1" if drop_versions else "")
        await self._connection.call("DELETE", path, repeatable=False)


def _path(name: str) -> str:
    return f"/v1/packages/{quote(name, safe='=')}"
