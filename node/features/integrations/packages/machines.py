"""Kinds of machines: what decides which wheels a node can use. Each node tells its own when it is asked."""

from __future__ import annotations

from functools import cache

from msgspec import Struct


class MachineKind(Struct, frozen=True):
    """`markers`: the environment of PEP 508. `tags`: of the wheels that it takes, the best first."""

    platform: str
    markers: dict[str, str]
    tags: tuple[str, ...]

    @property
    def python(self) -> str:
        """Its version."""
        return self.markers["python_full_version"].rstrip("+")

    @property
    def name(self) -> str:
        """Such as `cpython-3.12.4-manylinux_2_36_x86_64`."""
        return f"{self.markers['implementation_name']}-{self.python}-{self.platform}"

    def rank_of(self, file: str) -> int:
        """Of a wheel: the less the better."""
        from packaging.utils import parse_wheel_filename

        tags = set(map(str, parse_wheel_filename(file)[3]))
        return next((rank for rank, tag in enumerate(self.tags) if tag in tags), len(self.tags))

    def supports(self, file: str) -> bool:
        """Is this wheel built for it?"""
        return self.rank_of(file) < len(self.tags)


class ClusterMachines(Struct, frozen=True):
    """Each kind with its members, and the members that could not be asked."""

    kinds: list[tuple[MachineKind, list[str]]]
    unasked: list[str]


@cache
def own_machine() -> MachineKind:
    """Blocks at the first call."""
    from packaging.markers import default_environment
    from packaging.tags import platform_tags, sys_tags

    platforms = list(platform_tags())
    portable = next((each for each in platforms if not each.startswith("linux_")), platforms[0])
    markers = {name: str(value) for name, value in default_environment().items()}
    return MachineKind(portable, markers, tuple(map(str, sys_tags())))
