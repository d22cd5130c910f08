"""The options of `templates publish`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class PublishOptions:
    """The parsed options. `has_node` means that a node is used, and `asks` that prompts are allowed."""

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
