"""Records the command that started this node, without secrets, to suggest variants that can be pasted."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

TOKEN_PLACEHOLDER: Final = "TOKEN"  # noqa: S105 - a placeholder
_REPLACED_OPTIONS: Final = {"--token": ("--token", "--token-file")}


@dataclass(frozen=True, slots=True)
class StartCommand:
    """The `start` command as it was typed.

    `options` has each option with its values: () for a flag, and `TOKEN_PLACEHOLDER` for a token. Settings from the
    environment or a file are omitted, because they apply again anyway.
    """

    program: str = "thaiyyal-node"
    options: tuple[tuple[str, tuple[str, ...]], ...] = ()

    def with_options(self, **changes: str | None) -> str:
        """Return the command line with options such as `join` replaced. A value of None removes the option."""
        overrides = {f"--{name.replace('_', '-')}": value for name, value in changes.items()}
        removed = {option for name in overrides for option in _REPLACED_OPTIONS.get(name, (name,))}
        unchanged = [(name, values) for name, values in self.options if name not in removed]
        given = [(name, (value,)) for name, value in overrides.items() if value is not None]
        return shlex.join(_words(self.program, (*unchanged, *given)))

    def subcommand(self, *words: str) -> str:
        """Return the command line for another command of the same program."""
        return shlex.join((self.program, *words))


def _words(program: str, options: tuple[tuple[str, tuple[str, ...]], ...]) -> Iterator[str]:
    yield from (program, "start")
    for name, values in options:
        yield name
        yield from values
