"""Create the data directory of a new cluster from a backup. FILE is verified before anything is written.

The command lists what it restored and what it did not. Start the cluster with `start --data-dir DIR` and the old node's
options, including its master key. Join the other nodes with new join tokens. Executions and triggers are paused until
an admin runs `cluster resume`, so you can safely test a restore. API tokens and temporary grants are suspended until an
admin runs `access reactivate`.

Personal data needs a key file. Use the newest one, so that erased data does not come back.

To add the backup of one partition to a cluster, give the data directory of a stopped node in the partition's region.

\b
Example:
  thaiyyal-node cluster restore nightly.tnb --data-dir restored
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from cli.backup.output import creation_time, print_summary, run_or_exit
from cli.common.options import json_option, partition_option
from cli.ui.output import note

if TYPE_CHECKING:
    from node.cluster.partitions.directory import Partition
    from node.features.backup.inventory import InventoryItem
    from node.features.backup.restore import CheckedBackup

PARENT = "cluster"

_HEADINGS: Final = {
    "restored": "restored",
    "paused": "paused until an admin runs `cluster resume`",
    "suspended": "suspended until an admin reactivates them",
    "review": "restored and active, even if revoked or replaced after the backup",
    "not_restored": "left out",
}


@click.command()
@click.argument("file", metavar="FILE", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path),
    help="Data directory to create. It must be empty or not exist, unless you add a partition to its cluster.",
)  # fmt: skip
@click.option(
    "--keys", metavar="KEYS", type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The key file of this backup or of a later one.  [default: FILE.keys, if it exists]",
)  # fmt: skip
@click.option(
    "--keep-tokens", is_flag=True,
    help="Keep API tokens and temporary grants active, including those that were revoked after the backup.",
)  # fmt: skip
@partition_option("Restore only this partition of FILE.")
@click.option(
    "--force", is_flag=True, help="Let a partition replace data that the cluster has for it or its tenants."
)
@click.option("--dry-run", "check", is_flag=True, help="Verify FILE without writing anything.")
@json_option
def command(
    file: Path,
    data_dir: Path | None,
    keys: Path | None,
    keep_tokens: bool,
    partition: str | None,
    force: bool,
    check: bool,
    as_json: bool,
) -> None:
    from node.features.backup.inventory import inventory
    from node.features.backup.keys import key_file_path
    from node.features.backup.restore import check_backup, restore_backup

    is_member = data_dir is not None and (data_dir / "raft").exists()
    if keys is None and key_file_path(file).exists():
        keys = key_file_path(file)
    if check:
        found = run_or_exit(lambda: check_backup(file, keys, partition=partition or ""))
    elif data_dir is None:
        raise click.UsageError(
            "give the new directory with --data-dir DIR, or --dry-run to only verify the file"
        )
    else:
        found = run_or_exit(
            lambda: restore_backup(
                file, data_dir, keys, keep_tokens=keep_tokens, partition=partition or "", force=force
            )
        )
    items = inventory(found, keep_tokens=keep_tokens)
    contents = [asdict(item) for item in items]
    if found.header.lineage:
        _print_classified_summary(file, keys, found, contents, as_json)
    else:
        print_summary(file, found, as_json, contents=contents)
    if as_json:
        return
    _print_inventory(items, is_preview=check)
    if not check:
        if (restored := found.header.partition).number:
            note(_partition_note(restored, is_member=is_member))
        note(f"restored; start it with: thaiyyal-node start --data-dir {shlex.quote(str(data_dir))} OPTIONS")
        note(
            "OPTIONS are those of the old node, such as --config, --master-key-file and --allow-http, except --join; "
            "the backup does not contain them"
        )
        note("unless this is only a test, continue its work with: thaiyyal-node cluster resume")
        if any(item.status == "suspended" for item in items):
            note(
                "then, as the user that runs the node, review `thaiyyal-node access tokens list` and `access grants`, "
                "and run: thaiyyal-node access reactivate ID..."
            )


def _partition_note(partition: Partition, *, is_member: bool) -> str:
    if is_member:
        return f"partition {partition.name} joins the cluster of this node when the node starts"
    text = f"partition {partition.name} is now the partition `default` of a new cluster"
    return f"{text}; run its nodes only in {', '.join(partition.within)}" if partition.within else text


def _print_inventory(items: list[InventoryItem], *, is_preview: bool) -> None:
    for status, heading in _HEADINGS.items():
        shown = [item for item in items if item.status == status and item.count != 0]
        if shown:
            click.echo(f"would be {heading}:" if is_preview else f"{heading}:")
        for item in shown:
            count = "" if item.count is None else f": {item.count}"
            click.echo(f"  {item.label}{count}" + (f" ({item.note})" if item.note else ""))


def _print_classified_summary(
    file: Path, keys: Path | None, found: CheckedBackup, contents: list[dict[str, Any]], as_json: bool
) -> None:
    opened = found.opened
    print_summary(
        file,
        found,
        as_json,
        keys=(keys, found.keys) if keys else None,
        classified=asdict(opened),
        contents=contents,
    )
    if not as_json:
        click.echo(
            f"executions and values with personal data: {opened.whole} readable, {opened.erased} erased or expired "
            f"since, {opened.without_key} without a key"
        )
    for text in _warnings(file, keys, found):
        note(f"warning: {text}")


def _warnings(file: Path, keys: Path | None, found: CheckedBackup) -> Iterator[str]:
    from node.features.backup.keys import find_newer_key_file

    opened = found.opened
    newer = find_newer_key_file((found.keys or found).header, [file.parent, (keys or file).parent])
    if found.keys is None:
        yield (
            "without a key file, all personal data stays unreadable, and keys cannot be added later; to read it, "
            "restore with --keys and the newest key file"
        )
    else:
        if creation_time(found.keys) < creation_time(found):
            yield "the key file is older than the backup: personal data that was stored in between stays unreadable"
        yield (
            f"people who were erased after {creation_time(found.keys):%F %T} "
            "UTC are restored by these keys; erase them again"
        )
    if newer is not None:
        yield f"there is a newer key file; restore with: --keys {shlex.quote(str(newer))}"
    if opened.live_closed:
        yield f"running executions that end as erased because their keys are missing: {opened.live_closed}"
    yield (
        f"legal holds and unfinished erasures from after {creation_time(found):%F %T} "
        "UTC are not in the backup; create them again"
    )
    if opened.barred:
        yield f"executions and values that stay masked because such a hold delayed their erasure: {opened.barred}"
