"""Options of `start` for the audit log."""

from __future__ import annotations

import re
from typing import Final

import click

from cli.common.options import option_group

_SIZE: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) *(?:([kmgt])(i?))?b?", re.IGNORECASE)
_DISK_BYTES_MIN: Final = 10**6


def _archive(context: click.Context, parameter: click.Parameter, value: str | None) -> str:
    if not value:
        return ""
    from node.features.audit.log.archive_stores import normalize_archive_location

    try:
        return normalize_archive_location(value)
    except (ValueError, RuntimeError) as error:
        raise click.BadParameter(str(error), context, parameter) from None


def _authority(context: click.Context, parameter: click.Parameter, value: str | None) -> str:
    if not value:
        return ""
    from node.features.audit.log.timestamps.tsa_client import validate_tsa_url

    try:
        validate_tsa_url(value.strip())
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None
    return value.strip()


def _size(context: click.Context, parameter: click.Parameter, value: str | None) -> int:
    if value is None:
        return 0
    found = _SIZE.fullmatch(value.strip())
    size = 0
    if found is not None:
        power = " kmgt".index((found[2] or " ").lower())
        size = int(float(found[1]) * (1024 if found[3] else 1000) ** power)
    if not _DISK_BYTES_MIN <= size < 2**62:
        text = f"{value!r} is not a size of at least 1MB; include a unit, such as 500MB, 20GB or 1.5TiB"
        raise click.BadParameter(text, context, parameter)
    return size


audit_options: Final = option_group(
    click.option(
        "--audit-archive",
        metavar="DIR|URL",
        callback=_archive,
        help="Long-term storage for the audit log: a directory that all voters share, or s3://BUCKET/PREFIX. Use "
        "the same value on all voters (docs/security/audit-log.md).",
    ),
    click.option(
        "--audit-tsa",
        metavar="URL",
        callback=_authority,
        help="RFC 3161 timestamp authority that timestamps each segment of the audit log.",
    ),
    click.option(
        "--audit-disk",
        metavar="SIZE",
        callback=_size,
        help="Limit the audit log on each voter to this size, by deleting archived segments first, and then the "
        "oldest. By default, records are deleted only when their retention period ends.",
    ),
)
