"""Emulates containers without a container engine, by running the image's command on separate virtual hosts.

Each pod has a network namespace (jepsen-style/lab), and sees its own disk and /etc/hosts at the same paths as in a
container. This needs root.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.support.nodes.node_process import ROOT

VOLUME: Final = "/var/lib/thaiyyal"
_MOUNTS: Final = f"""
hostname "$POD"
mount --make-rprivate /
mount --bind "$0/lib" /var/lib
mount --bind "$0/hosts" /etc/hosts
cd {VOLUME}
exec "$@"
"""


def image() -> dict[str, Any]:
    """Return the image's `ENV`, `ENTRYPOINT`, `CMD`, `HEALTHCHECK` and `USER` from deploy/Dockerfile."""
    text = re.sub(r"\\\n", " ", (ROOT / "deploy" / "Dockerfile").read_text())
    last = text[text.rindex("\nFROM ") :]
    found: dict[str, Any] = {"ENV": {}}
    for word, rest in re.findall(r"^([A-Z]+) +(.*)$", last, re.MULTILINE):
        if word == "ENV":
            found["ENV"] |= dict(pair.split("=", 1) for pair in rest.split())
        elif "[" in rest:
            found[word] = json.loads(rest[rest.index("[") :])
        else:
            found[word] = rest
    return found


class Pod:
    """One container and its disk. A restart reuses the disk, even on another host."""

    def __init__(self, name: str, directory: Path, *, args: Sequence[str], env: Mapping[str, str]) -> None:
        self.name = name
        self.directory = directory
        self.image = image()
        self.args = args
        self.env = env
        self.hosts = directory / "hosts"
        self.process: subprocess.Popen[bytes] | None = None
        (directory / "lib" / "thaiyyal").mkdir(parents=True)
        self.hosts.touch()

    def _command(self, entering: Sequence[str], command: Sequence[str]) -> list[str]:
        """Wrap a command to run inside the pod. This environment's `thaiyyal-node` replaces the one in the image."""
        assert command[0] in ("thaiyyal-node", "sh")
        inside = ["unshare", "--mount", "--uts", "sh", "-ec", _MOUNTS, str(self.directory)]
        return [*entering, *inside, *command]

    def _environment(self) -> dict[str, str]:
        values = self.image["ENV"] | {"HOME": VOLUME, "PYTHONPATH": str(ROOT)} | dict(self.env)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        return values | {"PATH": path, "POD": self.name}

    def start(self, entering: Sequence[str]) -> None:
        """Start the container. `entering` is the command prefix that enters the network namespace of its host."""
        command = self._command(entering, [*self.image["ENTRYPOINT"], *self.args])
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=self._environment())

    def run(self, entering: Sequence[str], *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in the container, like `kubectl exec` or `docker exec`."""
        return subprocess.run(
            self._command(entering, command),
            env=self._environment(),
            capture_output=True,
            text=True,
            timeout=60,
        )

    @contextmanager
    def hook(self, entering: Sequence[str], *command: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run a lifecycle hook alongside the container, and kill it when the block ends."""
        whole = self._command(entering, command)
        with subprocess.Popen(whole, env=self._environment(), start_new_session=True) as running:
            try:
                yield running
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(running.pid, signal.SIGKILL)

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Signal the container to stop, and return its exit status."""
        assert self.process is not None
        self.process.send_signal(number)
        return self.wait()

    def wait(self) -> int:
        """Wait for the container to exit, and return its exit status."""
        assert self.process is not None
        return self.process.wait(60)

    def log(self) -> str:
        return (self.directory / "log").read_text()
