"""Logins at a company's issuer: `thaiyyal-node login` keeps them, and all programs of the same user find them.

They are in one file that only its user can read, beside the credentials of this machine's nodes, by the addresses that
they are for. An issuer may take a refresh token only once, so whoever changes the file holds its lock: also while the
node is asked for the next one.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from thaiyyal._transport.credentials import credential_directories, is_private

LOGINS_FILE: Final = "logins.json"
_LOCK_FILE: Final = "logins.lock"
_LOCK_PAUSE_S: Final = 0.05
_LOCK_WAIT_S: Final = 60.0  # another program renews a login; the issuer may take ten seconds
_BYTES_MAX: Final = 1024 * 1024  # some 30 logins with the longest tokens
_RENEWAL_MARGIN_S: Final = 10.0  # before its end a token is renewed: a request takes its time


class StoredLogin(NamedTuple):
    """One, for all nodes that it was made for."""

    addresses: tuple[str, ...]
    token: str
    expires_at: float
    """Unix seconds, by the clock of this machine."""
    refresh_token: str
    """"": it ends with its token."""
    subject: str

    @property
    def is_ending(self) -> bool:
        """Is it time for another token?"""
        return self.expires_at - time.time() < _RENEWAL_MARGIN_S

    @property
    def is_over(self) -> bool:
        """Only a new login helps."""
        return not self.refresh_token and self.expires_at <= time.time()


def parse_login(answer: Mapping[str, Any], addresses: tuple[str, ...]) -> StoredLogin:
    """What a node answers to who logs in, for these addresses."""
    return StoredLogin(
        addresses,
        answer["token"],
        time.time() + answer["expires_in_s"],
        answer["refresh_token"] or "",
        answer["subject"],
    )


def find_login(address: str) -> StoredLogin | None:
    """The login for the node at this address, as `normal_address` writes it."""
    wanted = _key(address)
    return next((login for login in _read() if wanted in login.addresses), None)


def save_login(login: StoredLogin) -> None:
    """Take the place of others for these addresses. Raises OSError."""
    login = login._replace(addresses=tuple(map(_key, login.addresses)))
    _write([login, *_logins_without(login.addresses)])


def delete_login(addresses: Sequence[str]) -> StoredLogin | None:
    """The login that was there for the first of them. Raises OSError."""
    found = find_login(addresses[0])
    if found is not None:
        _write(_logins_without([*found.addresses, *map(_key, addresses)]))
    return found


@contextlib.asynccontextmanager
async def lock_login_store() -> AsyncIterator[None]:
    """For one program at a time. Raises OSError where nothing can be written, and TimeoutError."""
    descriptor = os.open(_directory() / _LOCK_FILE, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        async with asyncio.timeout(_LOCK_WAIT_S):
            while not _try_lock(descriptor):  # noqa: ASYNC110 - another process holds it, and tells nobody
                await asyncio.sleep(_LOCK_PAUSE_S)
        yield
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _key(address: str) -> str:
    parts = urlsplit(address)
    return parts._replace(netloc=parts.netloc.lower()).geturl()


def _logins_without(addresses: Sequence[str]) -> list[StoredLogin]:
    """All logins, but not for these."""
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
        except (OSError, ValueError, KeyError, TypeError):
            continue
    return []


def _write(logins: Sequence[StoredLogin]) -> None:
    content = json.dumps({"logins": [login._asdict() for login in logins]}).encode()
    if len(content) > _BYTES_MAX:
        raise OSError(
            f"{LOGINS_FILE} would have more than {_BYTES_MAX} bytes; log out of nodes that you do not use"
        )
    path = _directory() / LOGINS_FILE
    new = path.with_name(f"{LOGINS_FILE}.new")  # of one program at a time
    new.unlink(missing_ok=True)
    with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())  # the issuer has forgotten the refresh token before
    os.replace(new, path)


def _directory() -> Path:
    """The first that is this user's own."""
    for directory in credential_directories():
        with contextlib.suppress(OSError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if is_private(directory) and os.access(directory, os.W_OK):
            return directory
    raise OSError(f"no directory of yours can be written to: {', '.join(map(str, credential_directories()))}")
