"""Cedar, by `cedarpy`: rules by our own names, asked without some of them.

Cedar itself calls rules by their place in a text. Here a rule has the name that its `@id` says, and decisions name it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    import cedarpy

BYTE_ORDER_MARK: Final = "\ufeff"
"""Some editors begin files with it; Cedar takes none."""
_CACHED_SETS_MAX: Final = 16
"""One for each set of rules that was left out."""


@cache
def _engine() -> Any:
    """Nodes without rules do without its 7 MB, and the tenth of a second that it takes to load."""
    import cedarpy

    return cedarpy


def validation_errors(rule: str, schema: str) -> list[str]:
    """Why this is no rule about what the schema has."""
    result = _engine().validate_policies(rule, schema)
    return [] if result.validation_passed else [error.error for error in result.errors]


def parse_cedar(text: str) -> dict[str, Any]:
    """Rules that have no problem, as JSON has them."""
    found: dict[str, Any] = json.loads(_engine().policies_to_json_str(text.removeprefix(BYTE_ORDER_MARK)))
    return found


class CedarDecision(NamedTuple):
    """`rules`: those that have decided. `errors`: of rules that failed; then nobody can tell, whatever is said here."""

    is_allowed: bool
    rules: tuple[str, ...]
    errors: tuple[str, ...]


def policies_by_name(text: str) -> dict[str, Any]:
    """The rules of a text by name, as JSON has them. Raises ValueError."""
    found = parse_cedar(text)["staticPolicies"]
    in_order = sorted(found.items(), key=lambda item: int(item[0].removeprefix("policy")))
    return {
        (policy.get("annotations") or {}).get("id") or f"rule {number}": policy
        for number, (_, policy) in enumerate(in_order, 1)
    }


class CedarPolicySet:
    """Rules that are asked again and again."""

    def __init__(self, policies: Mapping[str, Any], schema: str) -> None:
        """`policies`: of `policies_of`. `schema`: by which requests and entities are read."""
        self.by_name: Final = dict(policies)
        self._schema: Final = _engine().Schema.from_str(schema)
        self._compiled = lru_cache(maxsize=_CACHED_SETS_MAX)(self._compile)

    def _compile(self, without: frozenset[str]) -> cedarpy.PolicySet:
        included = {name: policy for name, policy in self.by_name.items() if name not in without}
        compiled: cedarpy.PolicySet = _engine().PolicySet.from_json_str(
            json.dumps({"staticPolicies": included, "templates": {}, "templateLinks": []})
        )
        return compiled

    def evaluate(
        self, request: dict[str, Any], entities: str, without: frozenset[str] = frozenset()
    ) -> CedarDecision:
        """`request` and `entities` as Cedar's JSON has them. What it cannot read is an error, too."""
        try:
            result = _engine().is_authorized(request, self._compiled(without), entities, self._schema)
        except ValueError as error:
            return CedarDecision(False, (), (str(error),))
        diagnostics = result.diagnostics
        return CedarDecision(result.allowed, tuple(sorted(diagnostics.reasons)), tuple(diagnostics.errors))
