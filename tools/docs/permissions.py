"""Generates the table in docs/reference/permissions.md: `python -m tools.docs.permissions`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from node.authorization.permissions import PERMISSION_REQUIREMENTS, ROLES

DOCUMENT: Final = Path(__file__).parents[2] / "docs" / "reference" / "permissions.md"
_REGION: Final = re.compile(r"(<!-- permissions -->\n).*?(<!-- end of permissions -->)", re.DOTALL)


def renewed(text: str) -> str:
    """Return the page with its table regenerated."""
    lines = [
        f"| Permission | {' | '.join(ROLES)} | Allows you to |",
        "| --- |" + " --- |" * (len(ROLES) + 1),
    ]
    for permission, rule in PERMISSION_REQUIREMENTS.items():
        has = [
            "yes" if rule.role is None or rule.role in ROLES[: ROLES.index(role) + 1] else ""
            for role in ROLES
        ]
        scope = " (**requires the role for all tenants**)" if rule.everywhere else ""
        lines.append(f"| `{permission}` | {' | '.join(has)} | {rule.meaning}{scope} |")
    return _REGION.sub(lambda found: found[1] + "\n".join(lines) + "\n" + found[2], text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
