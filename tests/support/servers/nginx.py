"""Runs a real nginx in front of real nodes, to test the API and the console through a reverse proxy.

    with running_behind_nginx(tmp_path) as (proxy, cluster):
        urlopen(proxy.address + "/healthz")

The default configuration has only `proxy_pass`, so nginx uses HTTP/1.0, buffers responses, and rewrites `Host`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.request import urlopen

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import wait_for_process

NGINX: Final = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin:/usr/local/sbin")
PASS_ALL: Final = "location / { proxy_pass http://nodes; }"
START_TIMEOUT_S: Final = 20.0
START_ATTEMPTS: Final = 5

_CONFIG: Final = """
{user}
daemon off;
worker_processes 1;
pid {directory}/nginx.pid;
error_log {directory}/error.log;
events {{}}
http {{
    access_log off;
    client_body_temp_path {directory}/body;
    proxy_temp_path {directory}/proxy;
    fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi;
    scgi_temp_path {directory}/scgi;
    {http}
}}
"""


class Nginx:
    """An nginx process. It starts before its upstream nodes are configured, because they need to know its port."""

    def __init__(self, directory: Path) -> None:
        assert NGINX is not None
        directory.mkdir(parents=True, exist_ok=True)
        self._directory = directory
        self._process: subprocess.Popen[bytes] | None = None
        self.port = 0
        self.trusted: ssl.SSLContext | None = None
        """The client's TLS context. Set it if the configuration enables TLS."""

    @property
    def address(self) -> str:
        """The URL that browsers use."""
        return f"{'http' if self.trusted is None else 'https'}://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Listen on a free port. Every response has status 503 until `lead_to` is called."""
        for attempts_left in reversed(range(START_ATTEMPTS)):
            self.port = _free_port()
            self._write(f"server {{ listen 127.0.0.1:{self.port}; return 503; }}")
            self._process = subprocess.Popen([str(NGINX), "-c", str(self._directory / "nginx.conf")])
            try:
                wait_for_process(
                    self._process,
                    lambda: socket.create_connection(("127.0.0.1", self.port)),
                    log=self.errors,
                    every_s=0.01,
                    timeout_s=START_TIMEOUT_S,
                ).close()
                return
            except AssertionError:
                # nginx exits if another process has taken the port. In that case, try another one.
                if self._process.poll() is None or not attempts_left:
                    raise

    def lead_to(self, nodes: Sequence[str], *, server: str = PASS_ALL) -> None:
        """Proxy to the given nodes (`host:port`) in round-robin order, using the directives in `server`."""
        members = " ".join(f"server {node};" for node in nodes)
        self.configure(f"upstream nodes {{ {members} }} server {{ listen 127.0.0.1:{self.port}; {server} }}")

    def configure(self, http: str) -> None:
        """Reload with this content of the `http` block, and wait until a node responds through the proxy."""
        self._write(http)
        assert self._process is not None
        self._process.send_signal(signal.SIGHUP)
        wait_for_process(
            self._process,
            lambda: urlopen(f"{self.address}/healthz", timeout=5, context=self.trusted),
            log=self.errors,
        ).close()

    def errors(self) -> str:
        """Return the error log of nginx."""
        log = self._directory / "error.log"
        return log.read_text() if log.exists() else "nginx has written no log"

    def _write(self, http: str) -> None:
        user = "user root root;" if os.getuid() == 0 else ""  # Other users cannot enter a test's directory.
        config = _CONFIG.format(user=user, directory=self._directory, http=http)
        (self._directory / "nginx.conf").write_text(config)

    def close(self) -> None:
        """Stop nginx."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(10)


@contextlib.contextmanager
def running_nginx(directory: Path) -> Iterator[Nginx]:
    """Run nginx, at first without upstream nodes, for the duration of the block."""
    proxy = Nginx(directory)
    try:
        proxy.start()
        yield proxy
    finally:
        proxy.close()


@contextlib.contextmanager
def running_behind_nginx(
    directory: Path, *, voters: int = 3, options: Sequence[str] = (), server: str = PASS_ALL
) -> Iterator[tuple[Nginx, Cluster]]:
    """Run nginx and a formed cluster whose nodes use the proxy's URL as their public URL."""
    with running_nginx(directory / "nginx") as proxy:
        told = ["--public-url", proxy.address, *options]
        with running_cluster(directory / "cluster", voters=voters, options=told) as cluster:
            nodes = [node.address.removeprefix("http://") for node in cluster.nodes.values()]
            proxy.lead_to(nodes, server=server)
            yield proxy, cluster


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port
