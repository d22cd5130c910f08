"""Ask about ended executions: SQL, where time goes, paths, goals."""

from __future__ import annotations

from cli.analytics import exchange
from cli.options import Group

SECTION = "Look at executions"
ORDER = 90

command = Group(commands=list(exchange.COMMANDS))
