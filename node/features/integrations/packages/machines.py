"""Machine kinds: the Python and platform that decide which wheels a node can use. Nodes report their own."""

from __future__ import annotations

from functools import cache

from msgspec import Struct


class MachineKind(Struct, frozen=True):
    """A Python version and platform.

    `markers` is the PEP 508 environment. `tags` lists the supported wheel tags, most preferred first.
    """

    platform: str
    markers: dict[str, str]
    tags: tuple[str, ...]

    @property
    def python(self) -> str:
        """The full Python version."""
        return self.markers["python_full_version"].rstrip("+")

    @property
    def name(self) -> str:
        """The name of this kind, such as `cpython-3.12.4-manylinux_2_36_x86_64`."""
        return f"{self.markers['implementation_name']}-{self.python}-{self.platform}"

    def rank_of(self, file: str) -> int:
        """Return how well a wheel fits this machine. Lower is better."""
        from packaging.utils import parse_wheel_filename

        tags = set(map(str, parse_wheel_filename(file)[3]))
        return next((rank for rank, tag in enumerate(self.tags) if tag in tags), len(self.tags))

    def supports(self, file: str) -> bool:
        """Return whether the wheel is compatible with this machine."""
        return self.rank_of(file) < len(self.tags)


class ClusterMachines(Struct, frozen=True):
    """The machine kinds with their nodes. `unasked` lists the nodes that could not be reached."""

    kinds: list[tuple[MachineKind, list[str]]]
    unasked: list[str]


@cache
def own_machine() -> MachineKind:
    """Return this node's machine kind. The first call blocks."""
    from packaging.markers import default_environment
    from packaging.tags import platform_tags, sys_tags

    platforms = list(platform_tags())
    portable = next((each for each in platforms if not each.startswith("linux_")), platforms[0])
    markers = {name: str(value) for name, value in default_environment().items()}
    return MachineKind(portable, markers, tuple(map(str, sys_tags())))
