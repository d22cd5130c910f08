"""What the options of `templates publish` say."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class PublishOptions:
    """`has_node`: one is to be asked. `asks`: somebody is there to be asked."""

    folder: Path
    name: str | None
    title: str | None
    description: str | None
    tags: Sequence[str]
    licence: str | None
    version: str | None
    executions: Sequence[str]
    samples: Sequence[Path]
    schedule: str | None
    rename: Mapping[str, str]
    decline: Sequence[str]
    values: Mapping[str, str]
    replace: Mapping[str, str]
    allow: Mapping[str, str]
    untaken: Mapping[str, str]
    vault: bool
    private_key: Path | None
    dry_run: bool
    yes: bool
    addresses: list[str]
    as_json: bool
    has_node: bool
    asks: bool
