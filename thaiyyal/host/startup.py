"""Starts a package host: confines the process, loads the package, and reports the outcome to the node."""

from __future__ import annotations

import asyncio
import gc
import json
import logging
import os
import site
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NoReturn

from thaiyyal.host import wire
from thaiyyal.host.channel import NodeChannel, pack_failure
from thaiyyal.host.libraries import provide_msgspec
from thaiyyal.host.limits import close_all_but, confine, hand_out_sockets
from thaiyyal.host.loading import load_package, path_for_other_user, reserves_addresses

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
        # This may import the package's own msgspec, which must not run before the process is confined.
        from thaiyyal.host.server import HostServer

        logging.basicConfig(level=logging.INFO, handlers=[logging.lastResort or logging.NullHandler()])
        package_metadata = load_package(setup.name, folder)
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
    indirect = setup.folder if setup.user is None else path_for_other_user(setup.folder)
    confine(
        parent_pid=setup.parent_pid,
        address_space_bytes_max=setup.address_space_bytes_max,
        open_files_max=setup.open_files_max,
        user=setup.user,
        reserves_addresses=reserves_addresses(setup.name, setup.folder),
    )
    return setup.folder if os.access(setup.folder, os.R_OK) else indirect
