"""Starts a package host: confines the process, loads the package, and reports the outcome to the node."""

from __future__ import annotations

import asyncio
import gc
import json
import os
import site
import socket
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from importlib import metadata
from typing import Final, NoReturn

from thaiyyal.host import wire
from thaiyyal.host.channel import NodeChannel, pack_failure
from thaiyyal.host.libraries import provide_msgspec
from thaiyyal.host.limits import close_all_but, confine, hand_out_sockets
from thaiyyal.host.missing_files import remember_deployed_files
from thaiyyal.step_types import StepFailed

ENTRY_POINTS: Final = "thaiyyal.steps"
HOST_OPTIONS_GROUP: Final = "thaiyyal.host"
"""The entry point group whose names declare what a package needs from its host. It is never loaded."""
_THREADS_MAX: Final = 64  # for `asyncio.to_thread`; the threads wait for I/O, so the CPU count is irrelevant


def start(inbox: int, outbox: int, setup_json: str) -> NoReturn:
    """Run the host with the command-line arguments of `__main__.py`."""
    setup = wire.HostSetup(*json.loads(setup_json))
    if setup.hatch >= 0:
        close_all_but({inbox, outbox, setup.hatch})
    for descriptor in (inbox, outbox):
        os.set_inheritable(descriptor, False)
    loop = asyncio.new_event_loop()
    loop.set_default_executor(ThreadPoolExecutor(_THREADS_MAX))
    asyncio.set_event_loop(loop)
    channel = NodeChannel(socket.socket(fileno=outbox), loop)
    try:
        provide_msgspec(setup.msgspec_init, setup.folder, "thaiyyal.host.server")
        folder = _confine(setup)
        sys.dont_write_bytecode = True
        site.addsitedir(folder)
        # These may import the package's own msgspec, which must not run before the process is confined.
        from thaiyyal.host import output
        from thaiyyal.host.server import HostServer

        output.capture()
        package_metadata = _load(setup.name, folder)
        if setup.hatch >= 0:
            hand_out_sockets(setup.hatch, setup.ports)
    except BaseException as error:
        channel.send_now(wire.FAILED, 0, pack_failure(error))
        os._exit(1)
    gc.freeze()
    loop.add_reader(inbox, HostServer(socket.socket(fileno=inbox), channel, package_metadata).read)
    channel.send(wire.RESULT, 0, b"null")
    try:
        loop.run_forever()
    finally:
        os._exit(1)


def _confine(setup: wire.HostSetup) -> str:
    """Confine this process, and return the path through which it can still read the package."""
    folder_fd = -1 if setup.user is None else os.open(setup.folder, os.O_PATH | os.O_DIRECTORY)
    found = metadata.distributions(name=setup.name, path=[setup.folder])
    options = {entry.name for each in found for entry in each.entry_points.select(group=HOST_OPTIONS_GROUP)}
    confine(
        parent_pid=setup.parent_pid,
        address_space_bytes_max=setup.address_space_bytes_max,
        open_files_max=setup.open_files_max,
        user=setup.user,
        reserves_addresses="reserves_addresses" in options,
    )
    # another user may not be able to enter the node's directory
    return setup.folder if folder_fd < 0 or os.access(setup.folder, os.R_OK) else f"/proc/self/fd/{folder_fd}"


def _load(name: str, folder: str) -> dict[str, str]:
    found = metadata.distribution(name)
    entries = found.entry_points.select(group=ENTRY_POINTS)
    if not entries:
        raise StepFailed(
            f'it is not a step package: its pyproject.toml needs [project.entry-points."{ENTRY_POINTS}"]'
        )
    if name.startswith(("project-", "code-")):
        remember_deployed_files(folder, map(str, found.files or ()))
    for entry in entries:
        try:
            entry.load()
        except (Exception, SystemExit) as error:
            frames = [
                each for each in traceback.extract_tb(error.__traceback__) if each.filename.startswith(folder)
            ]
            location = f" ({frames[-1].filename[len(folder) + 1 :]}:{frames[-1].lineno})" if frames else ""
            advice = (
                "; add its library to the package's dependencies"
                if frames and isinstance(error, ModuleNotFoundError)
                else ""
            )
            raise StepFailed(
                f"module {entry.module} failed to load: {type(error).__name__}: {error}{location}{advice}"
            ) from None
    return {"summary": str(found.metadata.json.get("summary", ""))}
