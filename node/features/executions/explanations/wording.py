"""Formats the counts and CLI commands in explanations."""

from __future__ import annotations

import shlex
from typing import Final

CLUSTER_PAUSED: Final = "the cluster is paused after a restore or recovery, so no step, timer or trigger runs"
RESUME_CLUSTER: Final = "thaiyyal-node cluster resume"


def format_count(number: int, one: str, many: str = "") -> str:
    """Return the number with the singular or plural noun."""
    return f"{number} {one}" if number == 1 else f"{number} {many or one + 's'}"


def format_command(words: str, name: str, options: str = "") -> str:
    """Return a CLI command that is safe to paste into a shell, whatever characters the name has."""
    quoted = shlex.quote(name)
    rest = (options, "--", quoted) if name.startswith("-") else (quoted, options)
    return " ".join(part for part in ("thaiyyal-node", words, *rest) if part)
