"""Stores the SSO logins of `thaiyyal-node access login`, so that all programs of the same user can use them.

Logins are keyed by node URL. They are in one file that only the user can read, next to the credentials of local nodes.
An issuer may accept a refresh token only once, so a program holds the lock for every change, including while it
requests a new token.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from thaiyyal._transport.credentials import credential_directories, is_private

LOGINS_FILE: Final = "logins.json"
_LOCK_FILE: Final = "logins.lock"
_NO_FOLLOW: Final[int] = getattr(os, "O_NOFOLLOW", 0)  # Windows lacks this flag
_LOCK_PAUSE_S: Final = 0.05
_LOCK_WAIT_S: Final = 60.0  # another program may be renewing a login, and the issuer can take 10 s
_BYTES_MAX: Final = 1024 * 1024  # about 30 logins with the longest tokens
_RENEWAL_MARGIN_S: Final = 10.0  # renew this long before expiry, so that requests still arrive in time


class StoredLogin(NamedTuple):
    """A login, and the node URLs that it is valid for."""

    addresses: tuple[str, ...]
    token: str
    expires_at: float
    """Unix seconds, by the clock of this machine."""
    refresh_token: str
    """The refresh token. If it is empty, the login ends when `token` expires."""
    subject: str

    @property
    def is_ending(self) -> bool:
        """Whether the token expires soon and should be renewed."""
        return self.expires_at - time.time() < _RENEWAL_MARGIN_S

    @property
    def is_over(self) -> bool:
        """Whether the token has expired and cannot be renewed."""
        return not self.refresh_token and self.expires_at <= time.time()


def parse_login(answer: Mapping[str, Any], addresses: tuple[str, ...]) -> StoredLogin:
    """Build a login for these addresses from a node's login response."""
    return StoredLogin(
        addresses,
        answer["token"],
        time.time() + answer["expires_in_s"],
        answer["refresh_token"] or "",
        answer["subject"],
    )


def find_login(address: str) -> StoredLogin | None:
    """Return the stored login for a node URL in the form that `normalize_address` returns."""
    wanted = _key(address)
    return next((login for login in _read() if wanted in login.addresses), None)


def save_login(login: StoredLogin) -> None:
    """Save a login, replacing any others for its addresses. Raises `OSError`."""
    login = login._replace(addresses=tuple(map(_key, login.addresses)))
    _write([login, *_logins_without(login.addresses)])


def delete_login(addresses: Sequence[str]) -> StoredLogin | None:
    """Delete and return the login of the first address, and clear the other addresses. Raises `OSError`."""
    found = find_login(addresses[0])
    if found is not None:
        _write(_logins_without([*found.addresses, *map(_key, addresses)]))
    return found


@contextlib.asynccontextmanager
async def lock_login_store() -> AsyncIterator[None]:
    """Hold the cross-process lock of the store. Raises `OSError` if it is not writable, or `TimeoutError`."""
    descriptor = os.open(_directory() / _LOCK_FILE, os.O_WRONLY | os.O_CREAT | _NO_FOLLOW, 0o600)
    try:
        async with asyncio.timeout(_LOCK_WAIT_S):
            while not _try_lock(descriptor):  # noqa: ASYNC110 - another process cannot signal an event
                await asyncio.sleep(_LOCK_PAUSE_S)
        yield
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    """Lock the file until it is closed, or return False if another program has locked it."""
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        else:
            import fcntl

            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError, PermissionError:  # Windows raises the second
        return False
    return True


def _key(address: str) -> str:
    parts = urlsplit(address)
    return parts._replace(netloc=parts.netloc.lower()).geturl()


def _logins_without(addresses: Sequence[str]) -> list[StoredLogin]:
    """Return the stored logins with these addresses removed."""
    remaining = [
        login._replace(addresses=tuple(each for each in login.addresses if each not in addresses))
        for login in _read()
    ]
    return [login for login in remaining if login.addresses]


def _read() -> list[StoredLogin]:
    for directory in credential_directories():
        if not is_private(directory):
            continue
        try:
            with (directory / LOGINS_FILE).open("rb") as file:
                written = json.loads(file.read(_BYTES_MAX))
            return [
                StoredLogin(
                    tuple(map(str, each["addresses"])),
                    str(each["token"]),
                    float(each["expires_at"]),
                    str(each["refresh_token"]),
                    str(each["subject"]),
                )
                for each in written["logins"]
            ]
        except OSError, ValueError, KeyError, TypeError:
            continue
    return []


def _write(logins: Sequence[StoredLogin]) -> None:
    content = json.dumps({"logins": [login._asdict() for login in logins]}).encode()
    if len(content) > _BYTES_MAX:
        raise OSError(f"{LOGINS_FILE} would exceed {_BYTES_MAX} bytes; log out of nodes that you do not use")
    path = _directory() / LOGINS_FILE
    new = path.with_name(f"{LOGINS_FILE}.new")  # the lock makes a fixed name safe
    new.unlink(missing_ok=True)
    with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | _NO_FOLLOW, 0o600), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())  # the previous refresh token is already invalid
    os.replace(new, path)


def _directory() -> Path:
    """Return the first credential directory that is private and writable."""
    for directory in credential_directories():
        with contextlib.suppress(OSError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if is_private(directory) and os.access(directory, os.W_OK):
            return directory
    raise OSError(
        f"found no private, writable directory for logins; tried {', '.join(map(str, credential_directories()))}"
    )
