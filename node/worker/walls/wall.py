"""The command that puts a program behind a wall, and whether this machine can."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pwd
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final

from node.descriptors import open_memory
from node.worker.child import Launch
from node.worker.settings import WorkerSettings
from node.worker.walls import view
from node.worker.walls.folders import Folders, fixed_part
from node.worker.walls.launch import STAGE
from node.worker.walls.system_calls import MACHINES, filter_for
from node.worker.walls.view import View

HOST_NAME: Final = "localhost"
"""Programs look their own name up, and must not be refused for it."""
TMP: Final = "/tmp"  # noqa: S108 - the runner's own
PACKAGE: Final = "/package"  # where a host finds its own
FIRST_PROCESS: Final = 1  # behind a wall: bubblewrap's, the parent of the runner

_LAUNCH: Final = os.path.join(os.path.dirname(os.path.abspath(__file__)), "launch.py")
_APART: Final = """
    --unshare-user --unshare-pid --unshare-ipc --unshare-uts --unshare-cgroup-try
    --disable-userns --cap-drop ALL --die-with-parent
"""
_MANUAL: Final = "docs/features/walls.md"


class Wall:
    """Of one node: the same for all its walled runners, but for their folders."""

    def __init__(self, settings: WorkerSettings) -> None:
        self._settings = settings
        self._program = shutil.which("bwrap")
        self.import_path = [path or os.getcwd() for path in sys.path]
        self._directory = os.getcwd()
        kept = settings.scrubbed_environment(os.environ, self.import_path)
        self.environment: Final = {
            **{name: value for name, value in kept.items() if not name.startswith("COVERAGE_")},
            "HOME": TMP,
            "TMPDIR": TMP,
        }
        user = settings.user
        self._uid, self._gid = (os.geteuid(), os.getegid()) if user is None else (user.uid, user.gid)

    @cached_property
    def _code(self) -> list[str]:
        written = [os.path.realpath(fixed_part(offer)) for offer in self._settings.wall_write]
        return view.of_python(self.environment) + view.of_modules(
            self.import_path, sys.modules, written=written
        )

    @cached_property
    def _view(self) -> View:
        return View([*self._code, *self._settings.wall_read], self._settings.hidden)

    @cached_property
    def folders(self) -> Folders:
        """Those that may be written behind it."""
        settings = self._settings
        return Folders(
            settings.wall_write, View(self._code, settings.hidden), self.import_path, settings.user
        )

    def launch(
        self, folders: Mapping[str, int], package: str = "", *, is_kept: bool = False
    ) -> contextlib.AbstractContextManager[Launch]:
        """To start one runner within. `folders`: descriptors, by where they are to be; `package`: the folder of a
        host; `is_kept`: a keeper starts it, and not this process. Raises OSError."""
        return self._launch(self._view, folders, package, is_kept=is_kept)

    async def measure(self) -> str:
        """Start Python behind a wall. Why that fails, and what to do; "" if it works."""
        if os.uname().machine not in MACHINES:
            return (
                f"walls are built on {' and '.join(MACHINES)} only, and this machine is {os.uname().machine}"
            )
        if self._program is None:
            return "the program bwrap is not on the node's PATH: install the package bubblewrap, and restart the node"
        try:
            said = await self._try()
        except TimeoutError:
            said = f"nothing started within {self._settings.start_timeout_s:g} s"
        except OSError as error:
            said = str(error)
        return said and advice_for(said)

    async def _try(self) -> str:
        with self._launch(View(view.of_python(self.environment), self._settings.hidden), {}) as launch:
            process = subprocess.Popen(  # noqa: S603, ASYNC220 - our own command; as runners are started
                [*launch.command, sys.executable, "-I", "-S", "-c", ""],
                pass_fds=launch.descriptors,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                env=self.environment,
                start_new_session=True,
            )
        try:
            async with asyncio.timeout(self._settings.start_timeout_s):
                _, said = await asyncio.to_thread(process.communicate)
        finally:
            process.kill()
        words = said.decode(errors="replace").strip()[-300:] or f"exit status {process.returncode}"
        return words if process.returncode else ""

    @contextlib.contextmanager
    def _launch(
        self, seen: View, folders: Mapping[str, int], package: str = "", *, is_kept: bool = False
    ) -> Iterator[Launch]:
        descriptors: list[int] = []

        def holding(content: bytes) -> str:
            descriptors.append(open_memory("thaiyyal-wall"))
            os.pwrite(descriptors[-1], content, 0)
            return str(descriptors[-1])

        try:
            size = str(self._settings.wall_tmp_bytes_max)
            processes = self._settings.wall_processes_max if counts_processes_apart(os.uname().release) else 0
            command = [sys.executable, "-I", "-S", _LAUNCH]
            command += map(str, (0 if is_kept else os.getpid(), self._uid, self._gid, processes, package))
            command += [self._program or "bwrap", *_APART.split(), "--hostname", HOST_NAME]
            command += ["--seccomp", holding(filter_for(os.uname().machine))]
            command += ["--proc", "/proc", "--dev", "/dev"]
            command += ["--size", size, "--tmpfs", "/dev/shm", "--size", size, "--tmpfs", TMP]  # noqa: S108
            for path, text in self._own_files().items():
                command += ["--perms", "0644", "--file", holding(text.encode()), path]
            command += _showing(seen)
            command += ["--ro-bind", STAGE, PACKAGE] if package else []
            command += ["--dir", self._directory, "--chdir", self._directory]
            for folder, descriptor in folders.items():
                command += ["--bind-fd", str(descriptor), folder]
            for place in ("/proc", "/dev", "/"):
                command += ["--remount-ro", place]
            yield Launch([*command, "--"], (*descriptors, *folders.values()))
        finally:
            for descriptor in descriptors:
                os.close(descriptor)

    def _own_files(self) -> dict[str, str]:
        name = self._user_name
        return {
            "/etc/resolv.conf": "nameserver 127.0.0.1\noptions no-aaaa\n",  # half the questions
            "/etc/hosts": "127.0.0.1 localhost\n",
            "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
            "/etc/passwd": f"{name}:x:{self._uid}:{self._gid}::{TMP}:/bin/sh\n",
            "/etc/group": f"{name}:x:{self._gid}:\n",
        }

    @cached_property
    def _user_name(self) -> str:
        try:
            return pwd.getpwuid(self._uid).pw_name
        except KeyError:  # containers are given numbers
            return "steps"


def counts_processes_apart(release: str) -> bool:
    """Linux does from 5.14 on, for each user namespace. Before, the limit would count all processes of the user."""
    return [int(number) for number in re.findall(r"\d+", release)[:2]] >= [5, 14]


def _showing(seen: View) -> Sequence[str]:
    words = [word for path in seen.bound for word in ("--ro-bind-try", path, path)]
    return words + [word for link, target in seen.links.items() for word in ("--symlink", target, link)]


def advice_for(said: str) -> str:
    """From the words of `launch.py` or bubblewrap, what the operator can do."""
    if "Unknown option" in said:
        return f"bubblewrap is too old ({said}): install version 0.8 or newer"
    if "proc" in said and ("mount" in said or "Read-only" in said):
        return (
            f"parts of /proc are covered or read-only here ({said}): a container needs `procMount: Unmasked` or "
            f"`systempaths=unconfined`, a service deploy/systemd/walls.conf ({_MANUAL})"
        )
    if (
        "namespace" in said
        or "not permitted" in said
        or "not implemented" in said
        or said.startswith(("network", "devices"))
    ):
        return (
            f"the system does not let the node make namespaces ({said}): a container needs the profile in "
            "deploy/seccomp, a service deploy/systemd/walls.conf, a host user.max_user_namespaces above 0 and "
            f"AppArmor's consent ({_MANUAL})"
        )
    return f"Python does not start behind a wall ({said}): see {_MANUAL}"
