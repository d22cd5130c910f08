"""Computes the only paths that a sandbox can read: the system, Python, modules, and the operator's additions.

If a required directory contains a hidden path, it is assembled from its other entries. Mounting over the hidden path
would not be safe, because replacing the file would remove that mount.
"""

from __future__ import annotations

import contextlib
import glob
import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import ModuleType
from typing import Final

_SYSTEM: Final = """
    /usr /bin /sbin /lib /lib32 /lib64 /nix/store /gnu/store
    /etc/alternatives /etc/ld.so.cache /etc/ld-musl-* /etc/python3* /etc/fonts /etc/os-release
    /etc/localtime /etc/timezone /etc/services /etc/protocols /etc/mime.types
    /etc/ssl/certs /etc/ssl/cert.pem /etc/ssl/ca-bundle.pem /etc/ssl/openssl.cnf /etc/ca-certificates
    /etc/pki/ca-trust /etc/pki/tls/cert.pem /etc/pki/tls/certs /etc/pki/tls/openssl.cnf /etc/crypto-policies
    /var/lib/ca-certificates
"""
_SANDBOX_OWN_PATHS: Final = (
    "/tmp",  # noqa: S108
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/group",
)
_PREFIX_ENTRIES: Final = ("bin", "lib", "lib64", "libexec", "ssl", "share/zoneinfo", "pyvenv.cfg")
"""The entries of a Python prefix to mount. The whole prefix may be a project (`python -m venv .`) or ~/.local."""
_MODULE_ENDINGS: Final = (".py", ".pyc", ".so", ".dist-info", ".egg-info", ".libs")
_LINKS_MAX: Final = 40  # symbolic links per path, as in the kernel


class FilesystemView:
    """The mounts of a sandbox. `bound` has non-nested real paths, and `links` the symlinks that lead to them."""

    def __init__(self, wanted: Iterable[str], hidden: Iterable[str]) -> None:
        self.hidden: Final = {location for path in hidden for location in _locations_of(path)}
        links: dict[str, str] = {}
        roots: list[str] = []
        for real in sorted({_follow(path, links) for path in wanted if os.path.exists(path)}, key=len):
            if not any(is_within(real, root) for root in roots):
                roots.append(real)
        self.bound: Final = sorted(part for root in roots for part in self._without_hidden(root, links))
        self.links: Final = {
            link: target
            for link, target in sorted(links.items())
            if not any(is_within(link, location) for location in (*self.bound, *self.hidden))
        }

    def _without_hidden(self, path: str, links: dict[str, str]) -> Iterator[str]:
        if any(is_within(path, hidden) for hidden in self.hidden):
            return
        if not any(is_within(hidden, path) for hidden in self.hidden):
            yield path
            return
        for entry in _entries(path):
            if entry.is_symlink():
                links[entry.path] = os.readlink(entry.path)
            elif entry.is_dir() or entry.is_file():
                yield from self._without_hidden(entry.path, links)


def is_within(path: str, folder: str) -> bool:
    """Return whether `path` is `folder` or below it, comparing only the strings."""
    return path == folder or path.startswith(folder.rstrip("/") + "/")


def why_not_mountable(path: str) -> str:
    """Return why the operator cannot make this path readable in sandboxes, or "" if it is allowed."""
    if not os.path.exists(path):
        return f"{path} does not exist"
    real = os.path.realpath(path)
    if (
        any(is_within(own, real) for own in _SANDBOX_OWN_PATHS)
        or is_within(real, "/proc")
        or is_within(real, "/dev")
    ):
        return f"the sandbox has its own {path}, or its own files in it: list only the paths inside it that steps need"
    return ""


def python_paths(environment: Mapping[str, str]) -> list[str]:
    """Return the paths that this interpreter needs, with the system's programs, certificates and time zones."""
    found = [path for pattern in _SYSTEM.split() for path in glob.glob(pattern)]
    for prefix in {sys.prefix, sys.base_prefix, sys.exec_prefix, sys.base_exec_prefix}:
        is_conda = os.path.isdir(os.path.join(prefix, "conda-meta"))  # its libraries read share/ and etc/
        found += [prefix] if is_conda else [os.path.join(prefix, part) for part in _PREFIX_ENTRIES]
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        found += [os.path.abspath(path) for path in environment.get(name, "").split(os.pathsep) if path]
    return [*found, sys.executable]


def module_paths(
    import_path: Sequence[str], loaded: Mapping[str, ModuleType], *, written: Sequence[str] = ()
) -> list[str]:
    """Return the paths of all importable code.

    A directory on the import path may be a home directory or contain `.env`, so only its modules and packages are
    included. In the `written` directories, which steps can modify, only the modules that the node has `loaded` are
    included.
    """
    found: list[str] = []
    whole: list[str] = []
    for folder in map(os.path.abspath, import_path):
        if (
            not os.path.isdir(folder)
            or folder.endswith(("/site-packages", "/dist-packages", ".egg"))
            or os.path.exists(os.path.join(folder, "os.py"))
        ):
            whole.append(folder)
        else:
            found += [entry.path for entry in _entries(folder) if _is_importable(entry)]
    found = [path for path in found if not any(is_within(os.path.realpath(path), each) for each in written)]
    for name, module in list(loaded.items()):  # also packages without __init__.py, and editable installs
        spec = None if "." in name or name == "__main__" else getattr(module, "__spec__", None)
        if spec is not None:
            locations = spec.submodule_search_locations or ([spec.origin] if spec.has_location else [])
            found += [os.path.abspath(location) for location in locations]
    return whole + [path for path in dict.fromkeys(found) if not any(is_within(path, each) for each in whole)]


def _is_importable(entry: os.DirEntry[str]) -> bool:
    if entry.name.endswith(_MODULE_ENDINGS) or entry.name == "__pycache__":
        return True
    return entry.name.isidentifier() and os.path.isfile(os.path.join(entry.path, "__init__.py"))


def _entries(folder: str) -> list[os.DirEntry[str]]:
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        return list(entries)
    return []


def _locations_of(path: str) -> tuple[str, str]:
    """Return the path's own location, and its target if it is a symbolic link."""
    folder, name = os.path.split(os.path.abspath(path))
    return os.path.join(os.path.realpath(folder), name), os.path.realpath(path)


def _follow(path: str, links: dict[str, str]) -> str:
    """Return the real path, and add the symbolic links on the way to `links`."""
    here, left, followed = "/", path.split("/")[::-1], 0
    while left:
        step = os.path.normpath(os.path.join(here, left.pop()))
        if followed < _LINKS_MAX and os.path.islink(step):
            followed += 1
            links[step] = target = os.readlink(step)
            left += target.split("/")[::-1]
            step = "/" if target.startswith("/") else here
        here = step
    return here
