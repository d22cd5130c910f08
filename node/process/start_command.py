"""The command that started this node, without secrets: for advice that can be pasted, the same with other values."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

TOKEN_PLACEHOLDER: Final = "TOKEN"  # noqa: S105 - what stands for one
_REPLACED_OPTIONS: Final = {"--token": ("--token", "--token-file")}


@dataclass(frozen=True, slots=True)
class StartCommand:
    """`options`: as they were written, each with its values; () for a flag, `TOKEN` for a token. Settings of the
    environment and of a file count again without being written."""

    program: str = "thaiyyal-node"
    options: tuple[tuple[str, tuple[str, ...]], ...] = ()

    def with_options(self, **changes: str | None) -> str:
        """With `data_dir`, `join`, `token` and others as they should be; None: without."""
        overrides = {f"--{name.replace('_', '-')}": value for name, value in changes.items()}
        removed = {option for name in overrides for option in _REPLACED_OPTIONS.get(name, (name,))}
        unchanged = [(name, values) for name, values in self.options if name not in removed]
        given = [(name, (value,)) for name, value in overrides.items() if value is not None]
        return shlex.join(_words(self.program, (*unchanged, *given)))

    def subcommand(self, *words: str) -> str:
        """Another command of the same program."""
        return shlex.join((self.program, *words))


def _words(program: str, options: tuple[tuple[str, tuple[str, ...]], ...]) -> Iterator[str]:
    yield from (program, "start")
    for name, values in options:
        yield name
        yield from values
