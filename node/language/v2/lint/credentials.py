"""Finds credentials that are written out in an `http` step, where everyone who can read the workflow sees them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan

_NAME: Final = re.compile(
    r"(?:\w+-)*(?:authorization|api[_-]?key|(?:access|auth|api|private)[_-]token|client[_-]secret|password)",
    re.IGNORECASE,
)
_VALUE: Final = re.compile(r"(\w+ )?(?![A-Z_-]+\Z|[a-z_-]+\Z)[\w.~+/=:-]{16,}", re.ASCII)
"""Matches a long word after an optional scheme, but not a placeholder such as `YOUR_API_KEY_HERE`."""


def check_literal_credentials(plan: Plan) -> Iterator[ValidationIssue]:
    """Report headers and query parameters whose name and constant value are both those of a credential."""
    for step in plan.definition.steps:
        for field in ("headers", "query") if step.type == "http" else ():
            given = (step.raw or {}).get(field)
            for name, value in given.items() if isinstance(given, dict) else ():
                if type(value) is str and _NAME.fullmatch(name[:100]) and _VALUE.fullmatch(value):
                    yield ValidationIssue(
                        f"nodes[{step.index}].data.{field}.{name[:100]}",
                        "is a credential, which everyone who can read the workflow would see; store it with "
                        "`thaiyyal-node secrets set NAME`, and write {{ secrets.NAME }} in its place. If it is "
                        'public, write {{ "VALUE" }}',
                    )
