"""Finds the credential of a local node, so that the user who runs the node needs no token.

A running node writes a random credential to a file that only its user can read. The credential is valid until the node
stops, and `find_local_access` looks it up by the node's URL. Everyone else needs a token, from `Client(token=…)` or
`THAIYYAL_API_TOKEN`.

The files are in `thaiyyal-node` under `XDG_STATE_HOME` or `~/.local/state`. Without a home directory, a per-user
temporary directory is used. File names include the host name, because machines may share a home directory.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit
lazy import socket
lazy import tempfile

_LOOPBACK_HOSTS: Final = ("127.0.0.1", "localhost", "::1")
_WILDCARD_HOSTS: Final = ("0.0.0.0", "::")  # noqa: S104
_FILE_BYTES_MAX: Final = 64 * 1024


class LocalAccess(NamedTuple):
    """The credential that a local node wrote for its own user."""

    url: str
    """The node's URL, which starts with `https://` if it uses TLS."""
    token: str
    ca: str = ""
    """The only certificate (PEM) to trust for HTTPS."""
    public_url: str = ""
    """The URL that browsers use if the cluster is behind a proxy."""


def credential_directories() -> list[Path]:
    """Return the directories that may hold node credentials, starting with the preferred one for writing."""
    found = []
    state = os.environ.get("XDG_STATE_HOME", "")
    if not os.path.isabs(state):
        home = os.path.expanduser("~")
        state = os.path.join(home, ".local", "state") if os.path.isabs(home) and home != "/" else ""
    if state:
        found.append(Path(state) / "thaiyyal-node")
    if hasattr(os, "getuid"):  # On Windows, `is_private` cannot check who owns a temporary directory.
        found.append(Path(tempfile.gettempdir()) / f"thaiyyal-node-{os.getuid()}")
    return found


def credential_file_name(host: str, port: int) -> str:
    """Return the name of the credential file for the local node that listens on this host and port."""
    return f"{socket.gethostname()}_{host}_{port}.json"


def find_local_access(address: str) -> LocalAccess | None:
    """Return the credential for the node at this URL, if it runs on this machine as the same user."""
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
    """Return whether connections to this host stay on this machine."""
    return host in _LOOPBACK_HOSTS or host == "[::1]" or re.fullmatch(r"127(\.[0-9]+){1,3}", host) is not None


def is_private(directory: Path) -> bool:
    """Return whether this user owns the directory and nobody else can write to it, so it can be trusted."""
    try:
        status = directory.stat()
    except OSError:
        return False
    if not hasattr(os, "getuid"):
        return True  # Windows has no owner or mode bits, and protects the user's profile with an ACL.
    return status.st_uid == os.getuid() and not status.st_mode & 0o022


def read_local_access(path: Path) -> LocalAccess | None:
    """Read a credential file, or return None if it is missing or invalid."""
    try:
        with path.open("rb") as file:
            written = json.loads(file.read(_FILE_BYTES_MAX))
        texts = (str(written.get(name) or "") for name in ("ca", "public_url"))
        return LocalAccess(str(written["url"]), str(written["token"]), *texts)
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        return None
