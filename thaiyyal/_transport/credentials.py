"""How a program finds what it needs to be let in by a node: nothing to copy for the user that runs the node.

A running node writes a file that only its user can read, with a random credential that is good until the node stops.
`local_access` finds it by the address that one would call. Everybody else has a token: `Client(token=…)`, or the
environment's THAIYYAL_API_TOKEN.

The directory is `thaiyyal-node` under XDG_STATE_HOME or ~/.local/state; where there is no home, one of this user's own
under the directory for temporary files. Home directories may be shared between machines: files carry the host's name.
"""

from __future__ import annotations

import json
import os
import socket
import tempfile
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

_LOOPBACK_HOSTS: Final = ("127.0.0.1", "localhost", "::1")
_WILDCARD_HOSTS: Final = ("0.0.0.0", "::")  # noqa: S104
_FILE_BYTES_MAX: Final = 64 * 1024


class LocalAccess(NamedTuple):
    """What a node of this machine has written for its own user."""

    url: str
    """As the node speaks: https:// with TLS."""
    token: str
    ca: str = ""
    """The certificate (PEM) to trust, and no other, with https."""
    public_url: str = ""
    """How browsers call the cluster, where a proxy stands before it."""


def credential_directories() -> list[Path]:
    """Where credentials of nodes are, the one to write to first."""
    found = []
    state = os.environ.get("XDG_STATE_HOME", "")
    if not os.path.isabs(state):
        home = os.path.expanduser("~")
        state = os.path.join(home, ".local", "state") if os.path.isabs(home) and home != "/" else ""
    if state:
        found.append(Path(state) / "thaiyyal-node")
    return [*found, Path(tempfile.gettempdir()) / f"thaiyyal-node-{os.getuid()}"]


def credential_file_name(host: str, port: int) -> str:
    """Of the credential of the node that listens there, on this machine."""
    return f"{socket.gethostname()}_{host}_{port}.json"


def find_local_access(address: str) -> LocalAccess | None:
    """The credential for the node at this address (a URL), when it runs on this machine as the same user."""
    parts = urlsplit(address)
    host, port = parts.hostname, parts.port
    if host is None or port is None:
        return None
    hosts = [host]
    if host in _LOOPBACK_HOSTS:
        hosts = [*_LOOPBACK_HOSTS, *_WILDCARD_HOSTS]
    elif host == socket.gethostname().lower():
        hosts += _WILDCARD_HOSTS
    for directory in credential_directories():
        if not is_private(directory):
            continue
        for each in hosts:
            found = read_local_access(directory / credential_file_name(each, port))
            if found is not None:
                return found._replace(url=f"{urlsplit(found.url).scheme}://{parts.netloc}")
    return None


def is_loopback_host(host: str) -> bool:
    """Does this stay on this machine?"""
    return host in _LOOPBACK_HOSTS or host.startswith("127.") or host == "[::1]"


def is_private(directory: Path) -> bool:
    """Does it belong to this user, and can nobody else write there? What others put there is not believed."""
    try:
        status = directory.stat()
    except OSError:
        return False
    return status.st_uid == os.getuid() and not status.st_mode & 0o022


def read_local_access(path: Path) -> LocalAccess | None:
    """What a node wrote; None when there is nothing that can be read."""
    try:
        with path.open("rb") as file:
            written = json.loads(file.read(_FILE_BYTES_MAX))
        texts = (str(written.get(name) or "") for name in ("ca", "public_url"))
        return LocalAccess(str(written["url"]), str(written["token"]), *texts)
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return None
