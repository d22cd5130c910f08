"""Steps for the objects in an S3 bucket. Writes are repeatable, because rewriting the same content changes nothing."""

from __future__ import annotations

import hashlib
import posixpath
import re
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Literal, TypedDict

from thaiyyal import ConnectionFailed, File, StepContext, StepFailed, step_type
from thaiyyal_kit import files
from thaiyyal_kit.bounds import check_limit, invalid, result_bytes_max, rows_max, size_of, too_large
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.keys import repeating
from thaiyyal_kit.sockets import Unanswered, excerpt
from thaiyyal_s3.connection import S3

key_bytes_max: Final = 1024
link_s_max: Final = 7 * 86400  # The limit of Signature Version 4.


class Named(TypedDict):
    key: str


class Written(Named):
    size: int
    etag: str


class Entry(Written):
    modified: datetime | None


class Read(Entry):
    file: bytes | None
    text: str | None
    metadata: dict[str, str]
    next: int | None


class Listed(TypedDict):
    objects: list[Entry]
    folders: list[str]
    next: str | None


class Link(TypedDict):
    url: str
    expires: datetime


@step_type("s3.read", effect="read")
async def read(
    *,
    key: str,
    encoding: str | None = None,
    limit: int | None = None,
    after: int | None = None,
    connection: S3,
) -> Read:
    """Reads an object as a file or as text.

    Args:
        key: The object key.
        encoding: A text encoding, such as utf-8. The result then has `text` instead of `file`.
        limit: The maximum number of bytes to read.
        after: The number of bytes to skip. Use the `next` value of the previous part.
    """
    files.check_range(after, limit)
    start = after or 0
    part = f"bytes={start}-{start + limit - 1 if limit else ''}" if start or limit else None
    try:
        got = await connection.call("get_object", Key=_checked(key), Range=part)
    except StepFailed as error:
        if error.code == "out_of_range" and part and not start:  # an empty object has no first byte
            return await read(key=key, encoding=encoding, connection=connection)
        if error.code == "result_too_large":
            raise files.file_too_large(key) from None
        raise
    if "ETag" not in got or (start and "ContentRange" not in got):
        raise connection.not_understood()
    content = File(got["Body"].read(), got.get("ContentType"), posixpath.basename(key))
    size = int(got["ContentRange"].rpartition("/")[2]) if "ContentRange" in got else len(content)
    file, text = files.file_or_text(content, encoding)
    end = start + len(content)
    entry = _entry({**got, "Key": key, "Size": size})
    return {
        **entry,
        "file": file,
        "text": text,
        "metadata": got["Metadata"],
        "next": end if end < size else None,
    }


@step_type("s3.write", repeatable=True)
async def write(
    _input: Any = None,
    *,
    key: str,
    content: Any = files.INPUT,
    content_type: str | None = None,
    metadata: dict[str, str] | None = None,
    overwrite: bool = True,
    connection: S3,
    ctx: StepContext,
) -> Written:
    """Writes an object.

    Args:
        key: The object key.
        content: A file, a string, or a value to write as JSON. Defaults to the step's input.
        content_type: The media type. Defaults to the file's type, or is inferred from the key's extension.
        metadata: Metadata to store with the object. Names and values must be ASCII.
        overwrite: If false, the step fails when the key already has different content.
    """
    body = files.content_of(_input if content is files.INPUT else content)
    kind = content_type or getattr(body, "type", None) or files.type_of(key)
    for name, value in [*(metadata or {}).items(), ("content_type", kind)]:
        if (
            not re.fullmatch(r"[\w.-]+", name, re.ASCII)
            or not re.fullmatch("[ -~]*", value)
            or value != value.strip()
        ):
            raise invalid(
                f"{name!r} is sent as a header: give a plain name, and one line of ASCII as its value"
            )
    md5, sha256 = hashlib.md5(body, usedforsecurity=False), hashlib.sha256(body).hexdigest()
    hashes = (md5.hexdigest(), sha256)
    with repeating("the write", ctx):
        # Some stores, such as Google Cloud Storage, ignore `If-None-Match` on a write.
        got = None if overwrite else await _existing_object(connection, _checked(key))
        if got is not None:
            _check_identical(connection, key, got, hashes)
        try:
            got = got or await connection.call(
                "put_object",
                Key=_checked(key),
                Body=body,
                ContentType=kind,
                ContentMD5=b64encode(md5.digest()).decode(),
                # The ETag of an encrypted object is not a hash of its content.
                Metadata=(metadata or {}) | ({} if overwrite else {"thaiyyal-sha256": sha256}),
                IfNoneMatch=None if overwrite else "*",
            )
        except StepFailed as error:
            if error.code != "already_exists":
                raise
        if got is None:  # The object was created after the check.
            got = await connection.call("head_object", Key=key)
            _check_identical(connection, key, got, hashes)
    if "ETag" not in got:
        raise connection.not_understood()
    return {"key": key, "size": len(body), "etag": got["ETag"].strip('"')}


@step_type("s3.list", effect="read")
async def list_objects(
    *,
    prefix: str = "",
    recursive: bool = True,
    limit: int | None = None,
    after: str | None = None,
    connection: S3,
) -> Listed:
    """Lists objects.

    Args:
        prefix: The key prefix, such as `inbox/`.
        recursive: If false, keys with a further `/` are grouped into `folders`.
        limit: The page size. Without it, the step fails if there are more than 10,000 entries.
        after: The `next` value of the previous page.
    """
    check_limit(limit)
    found: Listed = {"objects": [], "folders": [], "next": after or None}
    left, size = limit or rows_max, 0
    while left > 0 and size < result_bytes_max - (2 << 20):  # Leave space for one more response.
        got = await connection.call(
            "list_objects_v2",
            Prefix=prefix,
            Delimiter=None if recursive else "/",
            MaxKeys=min(left, 1000),
            ContinuationToken=found["next"],
        )
        if "Name" not in got:
            raise connection.not_understood()
        objects = [_entry(each) for each in got.get("Contents", ())]
        folders = [each["Prefix"] for each in got.get("CommonPrefixes", ())]
        found["objects"] += objects
        found["folders"] += folders
        found["next"] = got["NextContinuationToken"] if got.get("IsTruncated") else None
        if found["next"] is None:
            return found
        left -= max(len(objects) + len(folders), 1)
        size += size_of([objects, folders])
    if limit is None:
        raise too_large("the list", "give a longer prefix, or take pages with limit and after")
    return found


@step_type("s3.copy", repeatable=True)
async def copy(*, key: str, to: str, connection: S3, ctx: StepContext) -> Named:
    """Copies an object within the bucket. The data does not pass through the node.

    Args:
        key: The key of the object to copy.
        to: The key of the copy. An existing object is replaced.
    """
    with repeating("the copy", ctx):
        source = {"Bucket": connection.bucket, "Key": _checked(key)}
        await connection.call("copy_object", Key=_checked(to), CopySource=source)
    return {"key": to}


@step_type("s3.delete", repeatable=True)
async def delete(*, key: str, connection: S3, ctx: StepContext) -> Named:
    """Deletes an object. The step succeeds even if the object does not exist.

    Args:
        key: The object key.
    """
    with repeating("the deletion", ctx):
        try:
            await connection.call("delete_object", Key=_checked(key))
        except StepFailed as error:
            if (
                error.code != "not_found" or "NoSuchKey" not in error.message
            ):  # Google's response to a missing key.
                raise
    return {"key": key}


@step_type("s3.link", effect="read")
async def link(
    *, key: str, method: Literal["GET", "PUT"] = "GET", valid_s: int = 3600, connection: S3
) -> Link:
    """Creates a presigned URL that lets anyone download or upload one object for a limited time.

    Args:
        key: The object key.
        method: GET to download, PUT to upload.
        valid_s: How many seconds the URL is valid, up to seven days.
    """
    if not 1 <= valid_s <= link_s_max:
        raise invalid(f"valid_s is {valid_s}: give 1 to {link_s_max} (seven days)")
    if connection.session_token:
        raise invalid(
            "a link would show the session_token, which is secret: use a connection with long-term keys"
        )
    expires = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=valid_s)
    named = {"Bucket": connection.bucket, "Key": _checked(key)}
    return {
        "url": connection.client.generate_presigned_url(f"{method.lower()}_object", named, valid_s),
        "expires": expires,
    }


async def _existing_object(connection: S3, key: str) -> Any:
    """Return an object's metadata, or None if it is missing."""
    try:
        return await connection.call("head_object", Key=key)
    except Unanswered as error:
        raise no_effect(ConnectionFailed(f"the key could not be checked: {error.message}")) from None
    except StepFailed as error:
        # Amazon S3 responds to a missing key with 403, unless the caller may list the bucket.
        is_hidden = error.code == "permission_denied" and "googleapis.com" not in (connection.url or "")
        if error.code == "not_found" or is_hidden:
            return None
        raise


def _check_identical(connection: S3, key: str, got: Any, hashes: tuple[str, str]) -> None:
    """Raise StepFailed unless an existing object has the content with this MD5 and SHA-256."""
    md5, sha256 = hashes
    if "ETag" not in got:
        raise connection.not_understood()
    if got["Metadata"].get("thaiyyal-sha256") != sha256 and got["ETag"].strip('"') != md5:
        text = f"{connection.bucket}/{key} has different content: choose another key, or set overwrite"
        raise no_effect(StepFailed(text, code="already_exists", retryable=False))


def _checked(key: str) -> str:
    """Validate an object key. A server that normalizes paths would read `a/../b` as `b`, and `/` as the bucket."""
    if not key.strip("/") or len(key.encode()) > key_bytes_max or {".", ".."}.intersection(key.split("/")):
        raise invalid(
            f"{excerpt(key)!r} is not a valid key: use 1 to {key_bytes_max} bytes, without . or .. between slashes"
        )
    return key


def _entry(got: Any) -> Entry:
    modified = got["LastModified"].astimezone(UTC) if "LastModified" in got else None
    return {
        "key": got["Key"],
        "size": got["Size"],
        "etag": got.get("ETag", "").strip('"'),
        "modified": modified,
    }
