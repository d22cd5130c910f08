"""Show what steps cost, and set prices and budgets."""

from __future__ import annotations

from cli.cost import budgets, sizes
from cli.options import Group

SECTION = "Operate a cluster"
ORDER = 91

command = Group(commands=[*budgets.COMMANDS, *sizes.COMMANDS])
