"""From uploaded wheels to a package of the cluster: they are read, chosen for each kind of machine, and tried in a host
of this node. A version that is there never changes what a machine has; it only gets wheels for others."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from node.coordinator.leader.walled import is_python
from node.coordinator.state.packages import KeptPackage, Wheel
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, RequestInvalid, StorageFull, ThaiyyalError, TooLarge
from node.features.packages.choosing import NoBuild, choose
from node.features.packages.folders import NotUnpacked
from node.features.packages.machines import Machines, own_machine
from node.features.packages.questions import AddPackage
from node.features.packages.state import described_bytes_max, package_bytes_max, wheels_max
from node.features.packages.wheel_files import GROUP, WheelRead, invalid, package_among, read_wheel
from node.worker.hosts.terms import HostFailed
from workflow.packages.described import Package

if TYPE_CHECKING:
    from node.api.server import Call
    from node.features.packages.api import PackageBody, WheelSent
    from node.features.packages.background import StepPackages

unpacked_bytes_max: Final = 2 * 1024**3
"""What the wheels that are added together unpack to."""
unpacked_files_max: Final = 200_000
"""Of the same."""


async def add(call: Call, part: StepPackages, body: PackageBody) -> tuple[str, bool]:
    """(its pin, is it new?). Raises RequestInvalid, TooLarge, Conflict, StorageFull, Unavailable."""
    read = await _read(part, body.wheels)
    own = package_among(read, body.name)
    await part.node.catalog.refresh()
    known = part.node.catalog.rows.get(f"{own.name}=={own.version}")
    wheels = await asyncio.to_thread(
        for_machines,
        own,
        known.wheels if known else (),
        [each.wheel for each in read if each.wheel.name != own.name or each.wheel.version == own.version],
        await part.machines(),
        needed={part.node.node_id} if body.partial else None,
    )
    here = await asyncio.to_thread(_for_this_node, own, wheels)
    try:
        with part.folders.held(part.folders.path_of(here)):
            described = known.described if known else await _tried(part, here)
            _check_names(described, () if known else call.node.step_types())
            row = KeptPackage(
                described, wheels, hashlib.sha256(encode(wheels)).hexdigest(), 0.0, call.caller.subject
            )
            _check_size(row)
            await call.ask(AddPackage(row, known.revision if known else ""))
            await part.node.catalog.refresh()
    except (RequestInvalid, Conflict, TooLarge):
        with contextlib.suppress(ThaiyyalError):
            await part.environments.follow()  # removes what was tried
        raise
    return described.pin, known is None


def for_machines(
    own: Wheel, kept: Sequence[Wheel], sent: Sequence[Wheel], machines: Machines, *, needed: set[str] | None
) -> tuple[Wheel, ...]:
    """Those that were kept, and of the others what some machine takes. `needed`: the nodes that must have a build;
    None: all. Raises RequestInvalid, Conflict."""
    pin, wheels = f"{own.name}=={own.version}", {each.file: each for each in kept}
    for each in sent:
        if wheels.get(each.file, each).sha256 != each.sha256:
            raise Conflict(
                f"{pin} is there with another {each.file} (sha256 {wheels[each.file].sha256[:16]}…, this one has "
                f"{each.sha256[:16]}…), and a version never changes: give it a new version, or remove it first"
            )
    offered = list((wheels | {each.file: each for each in sent}).values())
    for machine, nodes in machines.kinds:
        try:
            chosen = choose(own.name, kept, machine)
        except NoBuild:
            try:
                chosen = choose(own.name, offered, machine)
            except NoBuild as error:
                if needed is not None and needed.isdisjoint(nodes):
                    continue
                advice = (
                    ""
                    if len(machines.kinds) == 1
                    else ", or with --partial (`partial`) by a node that it fits"
                )
                raise invalid(
                    f"{pin} cannot run on {', '.join(nodes[:5])}: {error.message}. Nothing is built on a node: add "
                    f"it together with such a wheel{advice}"
                ) from None
        for each in chosen:
            before = wheels[each.file].machines if each.file in wheels else ()
            wheels[each.file] = replace(each, machines=tuple(sorted({*before, machine.name})))
    return tuple(wheel for _, wheel in sorted(wheels.items()))


def _for_this_node(own: Wheel, wheels: Sequence[Wheel]) -> list[Wheel]:
    try:
        return choose(own.name, wheels, own_machine())
    except NoBuild as error:
        raise invalid(f"this node cannot try the package: {error.message}; ask another one") from None


async def _read(part: StepPackages, sent: Sequence[WheelSent]) -> list[WheelRead]:
    read: list[WheelRead] = []
    for each in {each.file: each for each in sent}.values():
        try:
            async with part.folders.scratch() as scratch:
                sha256 = await part.folders.fetch(each.payload, scratch / each.file)
                if sha256 != each.sha256:
                    text = f"{each.file} has the sha256 {sha256}, not {each.sha256}"
                    raise invalid(
                        f"{text}: it is another file than was meant; fetch it again from where you trust"
                    )
                one = await asyncio.to_thread(
                    read_wheel, scratch / each.file, sha256=sha256, payload=each.payload
                )
        except NotFound:
            text = f"{each.file} is not stored (any more); upload it again"
            raise RequestInvalid(text, code="payload_unknown") from None
        except OSError as error:
            raise StorageFull(
                f"{each.file} cannot be written to the data directory: {error.strerror}"
            ) from error
        read.append(one._replace(wheel=replace(one.wheel, machines=tuple(each.machines))))
        _check(
            "the wheels have",
            sum(one.wheel.size for one in read),
            "bytes",
            package_bytes_max=package_bytes_max,
        )
        _check(
            "the wheels unpack to",
            sum(one.size for one in read),
            "bytes",
            unpacked_bytes_max=unpacked_bytes_max,
        )
        _check(
            "the wheels unpack to",
            sum(one.files for one in read),
            "files",
            unpacked_files_max=unpacked_files_max,
        )
    return read


async def _tried(part: StepPackages, wheels: Sequence[Wheel]) -> Package:
    name, version = wheels[0].name, wheels[0].version
    try:
        described = await part.node.hosts.describe(await part.folders.make(wheels), name, version)
    except (HostFailed, NotUnpacked) as error:
        text = f"{name}=={version} was tried on {part.node.node_id}, and not added; correct this first"
        raise invalid(f"{text}: {error.message}") from error
    return replace(described, name=name, version=version)


def _check_names(package: Package, step_types: Sequence[Mapping[str, Any]]) -> None:
    """`step_types`: those of this node."""
    if not (package.steps or package.connections or package.triggers):
        text = f"{package.pin} has no step, connection or trigger"
        raise invalid(f"{text}: its entry point {GROUP} has to name the module that defines them")
    loaded = {each["name"] for each in step_types}
    for name in package.steps:
        if name == "task" or not (is_python(name, 1) and is_python(name, 2)):
            raise invalid(f"the step type {name} is built in: call it otherwise, such as mine.{name}")
        if name in loaded:
            raise invalid(
                f"the step type {name} comes by --load already: call it otherwise, or stop loading that"
            )
    if "http" in package.connections:
        raise invalid("the type of connection http is built in: call it otherwise")


def _check_size(row: KeptPackage) -> None:
    _check("the package has", len(row.wheels), "wheels", wheels_max=wheels_max)
    _check(
        "the wheels have", sum(each.size for each in row.wheels), "bytes", package_bytes_max=package_bytes_max
    )
    _check(
        "the package describes itself with",
        len(encode(row)),
        "bytes",
        described_bytes_max=described_bytes_max,
    )


def _check(what: str, count: int, unit: str, **limit: int) -> None:
    [(name, most)] = limit.items()
    if count > most:
        raise TooLarge(f"{what} {count} {unit}, and {most} are allowed (limit: {name}): split the package")
