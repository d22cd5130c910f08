"""A wrapper around `cedarpy` that names policies and can exclude some of them from an evaluation.

Cedar identifies policies by their position in the text. Here they are named by their `@id`, and decisions report those
names.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    import cedarpy

BYTE_ORDER_MARK: Final = "\ufeff"
"""The byte order mark that some editors write and Cedar rejects."""
_CACHED_SETS_MAX: Final = 16
"""The number of cached compiled sets. Each combination of excluded policies needs one."""


@cache
def _engine() -> Any:
    """Import `cedarpy` lazily, which saves nodes without policies 7 MB and 0.1 s."""
    import cedarpy

    return cedarpy


def validation_errors(rule: str, schema: str) -> list[str]:
    """Return the errors from validating a policy against a schema."""
    result = _engine().validate_policies(rule, schema)
    return [] if result.validation_passed else [error.error for error in result.errors]


def parse_cedar(text: str) -> dict[str, Any]:
    """Convert valid policy text to Cedar's JSON form."""
    found: dict[str, Any] = json.loads(_engine().policies_to_json_str(text.removeprefix(BYTE_ORDER_MARK)))
    return found


class CedarDecision(NamedTuple):
    """The result of an evaluation. `rules` names the deciding policies. With any `errors`, the result is
    unreliable.
    """

    is_allowed: bool
    rules: tuple[str, ...]
    errors: tuple[str, ...]


def policies_by_name(text: str) -> dict[str, Any]:
    """Return the policies of a text by name, in JSON form. Raises `ValueError`."""
    found = parse_cedar(text)["staticPolicies"]
    in_order = sorted(found.items(), key=lambda item: int(item[0].removeprefix("policy")))
    return {
        (policy.get("annotations") or {}).get("id") or f"rule {number}": policy
        for number, (_, policy) in enumerate(in_order, 1)
    }


class CedarPolicySet:
    """A set of policies that is compiled for repeated evaluation."""

    def __init__(self, policies: Mapping[str, Any], schema: str) -> None:
        """Create a set from the result of `policies_by_name`. `schema` is used to parse requests and entities."""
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
        """Evaluate a request in Cedar's JSON form, excluding the policies in `without`. Invalid input appears in
        `errors`.
        """
        try:
            result = _engine().is_authorized(request, self._compiled(without), entities, self._schema)
        except ValueError as error:
            return CedarDecision(False, (), (str(error),))
        diagnostics = result.diagnostics
        return CedarDecision(result.allowed, tuple(sorted(diagnostics.reasons)), tuple(diagnostics.errors))
