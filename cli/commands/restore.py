"""Make a data directory of a new cluster from a backup. FILE is verified before anything is written.

Start it with `start --data-dir DIR`; other nodes join it with new tokens. Marked data opens with a key file: give the
newest that you have, so that nobody who was erased comes back.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cli.copies import made_at, print_summary, usable
from cli.options import json_option
from cli.output import note

if TYPE_CHECKING:
    from node.features.backup.restore import Checked

SECTION = "Keep copies"
ORDER = 20


@click.command()
@click.argument("file", metavar="FILE", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path),
    help="Empty, or not there yet.",
)  # fmt: skip
@click.option(
    "--keys", metavar="KEYS", type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The key file of this backup or of a later one.  [default: FILE.keys, if it is there]",
)  # fmt: skip
@click.option("--check", is_flag=True, help="Only read FILE and verify it; nothing is written.")
@json_option
def command(file: Path, data_dir: Path | None, keys: Path | None, check: bool, as_json: bool) -> None:
    from node.features.backup.keys import keys_beside
    from node.features.backup.restore import check_backup, restore_backup

    if keys is None and keys_beside(file).exists():
        keys = keys_beside(file)
    if check:
        found = usable(lambda: check_backup(file, keys))
    elif data_dir is None:
        raise click.UsageError(
            "give the new directory with --data-dir DIR, or --check to verify the file only"
        )
    else:
        found = usable(lambda: restore_backup(file, data_dir, keys))
    if found.header.lineage:
        _print_marked(file, keys, found, as_json)
    else:
        print_summary(file, found, as_json)
    if not as_json and not check:
        note(f"restored; start it with: thaiyyal-node start --data-dir {shlex.quote(str(data_dir))}")


def _print_marked(file: Path, keys: Path | None, found: Checked, as_json: bool) -> None:
    opened = found.opened
    print_summary(file, found, as_json, keys=(keys, found.keys) if keys else None, marked=asdict(opened))
    if not as_json:
        click.echo(
            f"marked executions and kept values: {opened.whole} open, {opened.erased} erased or past their time "
            f"since, {opened.without_key} without a key"
        )
    for text in _warnings(file, keys, found):
        note(f"warning: {text}")


def _warnings(file: Path, keys: Path | None, found: Checked) -> Iterator[str]:
    from node.features.backup.keys import newer_keys

    opened = found.opened
    newer = newer_keys((found.keys or found).header, [file.parent, (keys or file).parent])
    if found.keys is None:
        yield (
            "without a key file all marked values stay closed, and keys cannot be added afterwards; to open them, "
            "restore with --keys and the newest key file"
        )
    else:
        if made_at(found.keys) < made_at(found):
            yield "the key file is older than the backup: what was marked between them stays closed"
        yield f"whoever was erased after {made_at(found.keys):%F %T} UTC comes back with these keys: erase them again"
    if newer is not None:
        yield f"there is a newer key file; restore with: --keys {shlex.quote(str(newer))}"
    if opened.live_closed:
        yield f"live executions that lack their keys end as erased: {opened.live_closed}"
    yield f"holds and unfinished erasures from after {made_at(found):%F %T} UTC are not in the backup: make them again"
    if opened.barred:
        yield f"executions and kept values whose erasure waited for such a hold stay masked: {opened.barred}"
