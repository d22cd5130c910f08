"""The step packages of the cluster: a row for each version, by its pin (`name==version`).

Its wheels are payloads of no tenant, which it refers to as an execution does to its own. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from typing import Final, Literal

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table
from node.language.packages.descriptions import PackageDescription

PACKAGES_LEVEL: Final = 11

Kind = Literal["steps", "connections", "triggers"]
KINDS: Final[tuple[Kind, ...]] = ("steps", "connections", "triggers")


class Wheel(Struct, array_like=True, frozen=True):
    """A file of a package or of a library that it needs, with what its METADATA says. Hashes are in hex."""

    file: str
    sha256: str
    size: int
    payload: str
    name: str
    version: str
    requires: tuple[str, ...] = ()
    requires_python: str = ""
    license: str = ""
    machines: tuple[str, ...] = ()  # the kinds that it was chosen for


class StoredPackage(Struct, array_like=True, frozen=True):
    """It belongs to the cluster. `revision` is another when it gets more wheels, or is removed and added anew."""

    described: PackageDescription
    wheels: tuple[Wheel, ...]
    revision: str = ""
    added_at: float = 0.0
    added_by: str = ""

    @property
    def payloads(self) -> list[bytes]:
        """Each once."""
        return list(dict.fromkeys(bytes.fromhex(wheel.payload) for wheel in self.wheels))


class PackageCatalog(Mapping[str, PackageDescription]):
    """What packages say of themselves, by pin: in order of names, the newest version first. It never changes."""

    def __init__(self, packages: Iterable[PackageDescription] = ()) -> None:
        found = list(packages)
        if len(found) > 1:
            from packaging.version import Version  # no node without packages imports it

            found.sort(key=lambda each: (Version(each.version), each.version), reverse=True)
            found.sort(key=lambda each: each.name)
        self._by_pin = {each.pin: each for each in found}

    def __getitem__(self, pin: str) -> PackageDescription:
        return self._by_pin[pin]

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_pin)

    def __len__(self) -> int:
        return len(self._by_pin)

    def versions(self, name: str) -> list[PackageDescription]:
        """The newest first."""
        return [each for each in self._by_pin.values() if each.name == name]

    def newest(self, kind: Kind) -> Mapping[str, PackageDescription]:
        """By the name of a step, a type of connection or a trigger: the newest version that has it."""
        return self._newest[kind]

    @cached_property
    def _newest(self) -> dict[Kind, dict[str, PackageDescription]]:
        oldest_first = list(reversed(self._by_pin.values()))
        return {kind: {name: each for each in oldest_first for name in getattr(each, kind)} for kind in KINDS}


class StoredPackages(Rows[str, StoredPackage]):
    """`changes` counts in this process, and is not replicated."""

    __slots__ = ("_catalog", "changes")

    def __init__(self) -> None:
        super().__init__()
        self._catalog: PackageCatalog | None = None
        self.changes = 0

    def __setitem__(self, pin: str, row: StoredPackage) -> None:
        super().__setitem__(pin, row)
        self._catalog, self.changes = None, self.changes + 1

    def __delitem__(self, pin: str) -> None:
        super().__delitem__(pin)
        self._catalog, self.changes = None, self.changes + 1

    @property
    def catalog(self) -> PackageCatalog:
        """The same object until a row changes."""
        if self._catalog is None:
            self._catalog = PackageCatalog(row.described for row in self.values())
        return self._catalog


PACKAGES: Final = Table(
    "packages", "pin TEXT, row BLOB", StoredPackages, home="cluster", at="packages", is_big=True
)
