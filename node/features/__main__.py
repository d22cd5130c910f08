"""Lists the features: `python -m node.features`.

Each line shows a feature's tables with their homes, its API paths and its CLI command. The last line gives an unused
tag for a new `Command`.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

from node.coordinator.run.commands import CORE
from node.coordinator.state.commands import Command
from node.coordinator.state.tables import Table
from node.features import Feature, features
from node.features.api import routes_of

_CLI: Final = Path(__file__).parents[2] / "cli"


def _feature_row(feature: Feature) -> tuple[str, ...]:
    """Return the cells of a feature's row. API paths are cut off after their first resource name."""
    tables = [f"{table.name} ({table.home})" for table in feature.find_definitions("state", Table)]
    paths = dict.fromkeys(re.sub(r"^((?:/v1)?/[^/:]*).*", r"\1", route.path) for route in routes_of(feature))
    folders = feature.name.split(".")
    command = f"thaiyyal-node {folders[-1].replace('_', '-')}"
    has_command = (_CLI / folders[0] / "commands" / f"{folders[-1]}.py").exists()
    return feature.name, feature.about, ", ".join(tables), " ".join(paths), command if has_command else ""


def _next_command_tag() -> int:
    """Return the tag after the highest one. Gaps are not reused, because removed commands may have had them."""
    commands = [
        *CORE.commands,
        *(command for each in features() for command in each.find_definitions("state", Command)),
    ]
    return 1 + max(int(command.__struct_config__.tag or 0) for command in commands)


if __name__ == "__main__":
    lines = sorted(_feature_row(feature) for feature in features())
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        cells = [cell.ljust(width) for cell, width in zip(line, widths, strict=True)]
        sys.stdout.write("    ".join(cells).rstrip() + "\n")
    sys.stderr.write(f"free for a new command: tag={_next_command_tag()}\n")
