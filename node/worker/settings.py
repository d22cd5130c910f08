"""Settings of a worker pool; every bound of it has its default and reason here."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from node.worker.held.machine import millicpu_here
from node.worker.proxies import NO_PROXIES, Proxies
from node.worker.running_as import RunnerUser
from node.worker.secret_stores import Declared
from workflow.steps.base import NamedClient, Settings

MIB: Final = 1024 * 1024

ENVIRONMENT_KEPT: Final = (
    "COVERAGE_PROCESS_CONFIG",
    "COVERAGE_PROCESS_START",
    "HOME",
    "LANG",
    "LC_ALL",
    "LC_CTYPE",
    "PATH",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "THAIYYAL_PACKAGES",
    "TMPDIR",
    "TZ",
    "VIRTUAL_ENV",
)
"""What a runner inherits of the node's environment: enough to find programs, zones and certificates, no secrets."""


@dataclass(frozen=True, slots=True)
class WorkerSettings:
    """How runners are started and what they may use."""

    load: tuple[str, ...] = ()  # modules with step types (--load)
    language: Settings = field(default_factory=Settings)  # level-1 settings, address rules of the http step
    environment: Mapping[str, str] = field(default_factory=dict)  # added to ENVIRONMENT_KEPT
    http_clients: Mapping[str, NamedClient] = field(default_factory=dict, repr=False)  # --http-clients
    secret_stores: Mapping[str, Declared] = field(default_factory=dict, repr=False)  # --secret-stores
    proxies: Proxies = NO_PROXIES  # --http-proxy
    user: RunnerUser | None = None  # --runner-user: whom runners become; None: the node's own user
    payload_dir: str = ""  # of the payload store, set by the node; "": big results stay as they are
    hidden: tuple[str, ...] = ()  # files and folders of the node, absolute: never behind a wall
    wall_read: tuple[str, ...] = ()  # --wall-read: what else is there, absolute
    wall_write: tuple[str, ...] = ()  # --wall-write: folders below which rules may let steps write, absolute
    resources: Mapping[str, int] = field(default_factory=dict)  # to reserve: things to count; cpu and memory

    address_space_bytes_max: int = 2048 * MIB
    """RLIMIT_AS: one workflow cannot take the host's memory. RLIMIT_DATA for a package with `reserves_addresses`."""
    open_files_max: int = 1024  # RLIMIT_NOFILE: room for io_tasks_max connections and their files
    result_bytes_max: int = MIB  # encoded result of one task: what an entry of the log can hold
    loop_bytes_max: int = (
        28 * MIB
    )  # items of one loop, big ones cut out: what a task link carries, with room to spare
    frame_bytes_max: int = 64 * MIB  # one message between node and runner: the biggest payload of the API
    cpu_tasks_max: int = 64  # with one runner, to hide the way there and back; the further ones wait here
    io_tasks_max: int = 256  # waiting for I/O in one runner at once; each holds a connection
    backlog_max: int = 100_000  # accepted, not yet handed to a runner; beyond it `submit` refuses
    plans_max: int = 256  # definitions that a runner keeps compiled
    plan_bytes_max: int = 64 * MIB  # the same in bytes of JSON

    walled_runners_max: int = (
        0  # without those in reserve; 0: four for each slot, 16 at least. Some 35 MB each
    )
    walled_reserve: int = 2  # blank ones, once walls are needed: a start costs far more than a task
    walled_idle_s: float = 60.0  # then a walled runner ends, and its /tmp with it
    walled_reserve_s: float = 3600.0  # without any walled runner; then the reserve ends too
    wall_tmp_bytes_max: int = 512 * MIB  # of /tmp, and of /dev/shm, of each: they are in memory
    wall_processes_max: int = 1024  # with their threads, behind each wall: a fork loop ends there

    held_processes_max: int = (
        4096  # with their threads, of a step with `resources`, where the kernel holds it
    )

    hosts_max: int = 32  # processes of step packages on a node; then steps wait
    host_idle_s: float = 300.0  # then a host ends, and a connection that nobody has used is closed
    host_stop_grace_s: float = 2.0  # between asking a call to stop and killing its host, with its other calls

    task_wall_s_max: float = 300.0  # a task without a timeout of its own: what a level-1 execution may take
    loop_stall_s_max: float = 10.0  # an async step that does not yield: all I/O of its runner waits for it
    stop_grace_s: float = 0.1  # between asking a task to stop and killing its runner; a cancel takes <= 0.2 s
    steal_after_s: float = 0.02  # a CPU task that runs this long gives its followers to idle runners
    start_timeout_s: float = 30.0  # importing the user's modules included
    restart_delay_s: float = 0.1  # after a runner that died while starting; doubles up to restart_delay_s_max
    restart_delay_s_max: float = 5.0  # a module that cannot be imported costs little then

    log_line_bytes_max: int = 8192  # longer lines of a step's output are cut
    log_bytes_per_attempt_max: int = 65_536  # the rest is dropped, with a line that says so

    def scrubbed_environment(self, environment: Mapping[str, str], import_path: list[str]) -> dict[str, str]:
        """The environment of a runner: ENVIRONMENT_KEPT of `environment`, what settings add, and how to import us."""
        kept = {name: environment[name] for name in ENVIRONMENT_KEPT if name in environment}
        kept["PYTHONPATH"] = os.pathsep.join(import_path)
        kept["MALLOC_ARENA_MAX"] = "2"  # glibc reserves 64 MiB of address space per arena
        return kept | dict(self.environment)


def environment_of_ours() -> dict[str, str]:
    """That of another process of our own code: none of the node's secrets, and how to import us."""
    kept = {name: os.environ[name] for name in ENVIRONMENT_KEPT if name in os.environ}
    return kept | {"PYTHONPATH": os.pathsep.join(path or os.getcwd() for path in sys.path)}


def slots_auto() -> int:
    """Runners per node when nothing else is said: one per CPU that this process may use."""
    return max(1, math.ceil(millicpu_here() / 1000))


def language_settings_to_plain(settings: Settings) -> dict[str, Any]:
    """For the way to a runner; `Settings(**plain)` is the way back."""
    return {name: getattr(settings, name) for name in settings.__dataclass_fields__}
