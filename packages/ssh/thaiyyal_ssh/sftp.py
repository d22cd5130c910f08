"""Steps that access files over SFTP. They need no shell on the server."""

from __future__ import annotations

import asyncio
import hashlib
import posixpath
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from itertools import takewhile
from operator import itemgetter
from typing import Any, Final, Literal, TypedDict

import asyncssh

from thaiyyal import File, StepContext, StepFailed, step_type
from thaiyyal_kit import files
from thaiyyal_kit.bounds import Room, invalid, rows_max, too_large
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.keys import repeating
from thaiyyal_kit.sockets import Unanswered, excerpt, reason_of, writing
from thaiyyal_ssh.connection import Ssh

Kind = Literal["file", "folder", "link", "other"]

_ASIDE: Final = ".thaiyyal-"
_KINDS: Final[dict[int, Kind]] = {stat.S_IFREG: "file", stat.S_IFDIR: "folder", stat.S_IFLNK: "link"}
_FAILURES: Final = {
    asyncssh.FX_NO_SUCH_FILE: ("not_found", "check the path"),
    asyncssh.FX_PERMISSION_DENIED: ("permission_denied", "check the account's rights there"),
}


class Named(TypedDict):
    path: str


class Written(Named):
    size: int


class Entry(Written):
    name: str
    kind: Kind
    modified: datetime | None


class Read(Entry):
    file: bytes | None
    text: str | None
    next: int | None


class Listed(TypedDict):
    entries: list[Entry]
    next: str | None


@step_type("ssh.read", effect="read")
async def read(
    *,
    path: str,
    encoding: str | None = None,
    limit: int | None = None,
    after: int | None = None,
    connection: Ssh,
) -> Read:
    """Reads a remote file as a file value or as text.

    Args:
        path: An absolute path, or a path relative to the user's home directory.
        encoding: A text encoding, such as utf-8. The result then has `text` instead of `file`.
        limit: The maximum number of bytes to read.
        after: The number of bytes to skip. Use the `next` value of the previous part.
    """
    files.check_range(after, limit)
    start, wanted = after or 0, limit or files.file_bytes_max
    async with _session(connection, path) as sftp:
        entry = _entry(path, await sftp.stat(path))
        if entry["kind"] != "file":  # Opening a pipe would block every step of the connection.
            raise invalid(f"{path} is not a regular file: ssh.list shows what is in a folder")
        if limit is None and entry["size"] - start > wanted:
            raise files.file_too_large(path)
        content = await _read(sftp, path, start, wanted + 1)
    has_more = len(content) > wanted
    if has_more and limit is None:
        raise files.file_too_large(path)
    file, text = files.file_or_text(File(content[:wanted], files.type_of(path), entry["name"]), encoding)
    return {**entry, "file": file, "text": text, "next": start + wanted if has_more else None}


@step_type("ssh.write")  # It is not repeatable, because the recipient may have taken the first file.
async def write(
    _input: Any = None,
    *,
    path: str,
    content: Any = files.INPUT,
    overwrite: bool = True,
    connection: Ssh,
    ctx: StepContext,
) -> Written:
    """Writes a file atomically, by renaming a temporary file. Missing folders are created.

    Args:
        path: An absolute path, or a path relative to the user's home directory.
        content: A file, a string, or a value to write as JSON. Defaults to the step's input.
        overwrite: If false, the step fails when the path already has a file with different content.
    """
    body = files.content_of(_input if content is files.INPUT else content)
    key = hashlib.sha256(f"{ctx.idempotency_key} {path}".encode()).hexdigest()[:32]
    *earlier, aside = (
        posixpath.join(posixpath.dirname(path), f"{_ASIDE}{key}-{attempt}.part")
        for attempt in range(max(1, ctx.attempt - 10), ctx.attempt + 1)
    )
    with writing("the write"):
        async with _session(connection, path) as sftp:
            for left in earlier:
                await _discard(sftp, left)
            old = await _prepare(sftp, path)
            if old is not None and not overwrite:
                if old.size != len(body) or await _read(sftp, path, 0, len(body)) != body:
                    raise _exists(path)
                return {"path": path, "size": len(body)}
            try:
                await _write(
                    sftp, aside, body, stat.S_IMODE(old.permissions) if old and old.permissions else None
                )
                await (_replace(sftp, aside, path) if overwrite else sftp.rename(aside, path))
            except BaseException:
                await _discard(sftp, aside)
                raise
    return {"path": path, "size": len(body)}


@step_type("ssh.list", effect="read")
async def list_folder(
    *,
    path: str = ".",
    pattern: str = "*",
    limit: int | None = None,
    after: str | None = None,
    connection: Ssh,
) -> Listed:
    """Lists the entries of a folder, sorted by name.

    Args:
        path: An absolute path, or a path relative to the user's home directory.
        pattern: A glob pattern, such as `*.csv`.
        limit: The page size. Without it, the step fails if there are more than 10,000 entries.
        after: The `next` value of the previous page.
    """
    room, by_name = Room(limit), itemgetter("name")
    found: list[Entry] = []
    async with _session(connection, path) as sftp:
        async for each in sftp.scandir(path):
            name = str(each.filename)
            is_entry = name not in (".", "..") and "/" not in name and not name.startswith(_ASIDE)
            if is_entry and name > (after or "") and fnmatchcase(name, pattern):
                found.append(_entry(posixpath.join(path, name), each.attrs))
            if len(found) > 2 * rows_max:
                found = sorted(found, key=by_name)[: rows_max + 1]
    page = list(takewhile(room.takes, sorted(found, key=by_name)))
    if len(page) < len(found) and limit is None:
        raise too_large(f"the list of {path}", "give a pattern, or take pages with limit and after")
    return {"entries": page, "next": page[-1]["name"] if len(page) < len(found) else None}


@step_type("ssh.move")
async def move(*, path: str, to: str, overwrite: bool = False, connection: Ssh) -> Named:
    """Moves or renames a file. Missing folders are created.

    Args:
        path: The path of the file to move.
        to: The new path, including the file name.
        overwrite: Replace an existing file at the new path.
    """
    if posixpath.basename(path) in (
        "",
        ".",
    ):  # `inbox/{{ name }}` with an empty name would move the whole folder.
        raise invalid(
            f"{excerpt(path)!r} does not end with a name: give the name of the file or folder to move"
        )
    with writing("the move"):
        async with _session(connection, path, to) as sftp:
            await sftp.lstat(path)
            if await _prepare(sftp, to) is not None and not overwrite:
                raise _exists(to)
            await (_replace(sftp, path, to) if overwrite else sftp.rename(path, to))
    return {"path": to}


@step_type("ssh.delete", repeatable=True)
async def delete(*, path: str, connection: Ssh, ctx: StepContext) -> Named:
    """Deletes a file. The step succeeds even if the file does not exist.

    Args:
        path: An absolute path, or a path relative to the user's home directory.
    """
    with repeating("the deletion", ctx):
        async with _session(connection, path) as sftp:
            with suppress(asyncssh.SFTPNoSuchFile):
                await sftp.remove(path)
    return {"path": path}


@asynccontextmanager
async def _session(connection: Ssh, *paths: str) -> AsyncIterator[asyncssh.SFTPClient]:
    """Validate the paths, yield the SFTP client, and convert its errors.

    `..` is rejected, so that an untrusted name that is appended to a folder cannot escape from it.
    """
    for path in paths:
        if (
            not 0 < len(path) <= 4096
            or "\0" in path
            or ".." in path.replace("\\", "/").split("/")
            or path[:2] == "~/"
        ):
            raise invalid(
                f"{excerpt(path)!r} is invalid: use an absolute path or one relative to the home, without .. or ~"
            )
    async with connection.transfers:
        sftp = await connection.sftp()
        try:
            yield sftp
        except (asyncssh.Error, OSError) as error:
            is_lost = isinstance(error, asyncssh.SFTPConnectionLost | asyncssh.SFTPNoConnection)
            if is_lost or not isinstance(error, asyncssh.SFTPError):
                connection.drop(sftp)
                raise Unanswered(f"SFTP with {connection.host} has ended ({reason_of(error)})") from error
            code, advice = _FAILURES.get(
                error.code, ("refused", "check that it is a file, and that the disk is not full")
            )
            text = f"{' to '.join(paths)} on {connection.host}: {excerpt(error.reason)}: {advice}"
            raise no_effect(StepFailed(text, code=code, retryable=code == "refused")) from error


async def _prepare(sftp: asyncssh.SFTPClient, path: str) -> asyncssh.SFTPAttrs | None:
    """Create the parent folder if necessary, and return the attributes of the existing file, if any."""
    folder, name = posixpath.split(path)
    try:
        old = await sftp.stat(path)
    except asyncssh.SFTPNoSuchFile:
        old = None
    if not name or (old is not None and _entry(path, old)["kind"] != "file"):
        raise invalid(f"{path} is not a regular file: give a path that ends with the file's name")
    if old is None and folder and not await sftp.isdir(folder):
        await sftp.makedirs(folder, exist_ok=True)
    return old


async def _read(sftp: asyncssh.SFTPClient, path: str, start: int, bytes_max: int) -> bytes:
    """Read up to `bytes_max` bytes, ignoring the reported size. Files can grow, and those in /proc report no size."""
    content = bytearray()
    async with sftp.open(path, "rb") as file:
        while left := bytes_max - len(content):
            chunk: bytes = await file.read(min(left, max(len(content), 16 << 10)), start + len(content))
            if not chunk:
                break
            content += chunk
    return bytes(content)


async def _write(sftp: asyncssh.SFTPClient, path: str, body: bytes, mode: int | None) -> None:
    async with sftp.open(path, "wb", asyncssh.SFTPAttrs(permissions=mode)) as file:
        await file.write(body)
        if mode is not None:  # The umask may have cleared some bits.
            with suppress(asyncssh.SFTPOpUnsupported, asyncssh.SFTPPermissionDenied):
                await file.chmod(mode)
        with suppress(asyncssh.SFTPOpUnsupported):
            await file.fsync()


async def _replace(sftp: asyncssh.SFTPClient, path: str, to: str) -> None:
    try:
        await sftp.posix_rename(path, to)
    except (
        asyncssh.SFTPOpUnsupported
    ):  # A plain SFTP rename cannot overwrite, so move the old file aside until the new one is in place.
        old = posixpath.join(
            posixpath.dirname(to), f"{_ASIDE}{hashlib.sha256(to.encode()).hexdigest()[:32]}.old"
        )
        if await sftp.lexists(to):
            await _discard(sftp, old)
            await sftp.rename(to, old)
        try:
            await sftp.rename(path, to)
        except asyncssh.SFTPError:
            with suppress(asyncssh.SFTPNoSuchFile):
                await sftp.rename(old, to)
            raise
        await _discard(sftp, old)


async def _discard(sftp: asyncssh.SFTPClient, path: str) -> None:
    with suppress(asyncssh.Error, OSError):
        async with asyncio.timeout(5):
            await sftp.remove(path)


def _exists(path: str) -> StepFailed:
    text = f"there is another file at {path}: choose another path, or set overwrite"
    return StepFailed(text, code="already_exists", retryable=False)


def _entry(path: str, attributes: asyncssh.SFTPAttrs) -> Entry:
    return {
        "path": path,
        "name": posixpath.basename(path),
        "kind": _KINDS.get(stat.S_IFMT(attributes.permissions or 0) or stat.S_IFREG, "other"),
        "size": attributes.size or 0,
        "modified": None if attributes.mtime is None else datetime.fromtimestamp(attributes.mtime, UTC),
    }
