"""Refuses a request with a number that a `Decimal` would receive rounded (node/language/rounded_numbers.py)."""

from __future__ import annotations

import msgspec

from node.api.call import Call
from node.api.shared.queries import GetDeclaredTypes
from node.errors import AgreementNeeded, Conflict, Forbidden, NotFound, Problem, RequestInvalid
from node.feature_levels import LEVEL_0_24
from node.language.declared_types import DeclaredTypes
from node.language.rounded_numbers import rounded_decimal, with_visible_rounding
from thaiyyal.api.workflows.names import VersionPin


async def refuse_rounded_decimals(
    call: Call,
    text: bytes | msgspec.Raw | msgspec.UnsetType,
    *,
    signal: str | None = None,
    workflow_id: str = "",
    version: VersionPin = None,
    execution_id: str = "",
) -> None:
    """Raise RequestInvalid for a rounded decimal in `text`: the payload of `signal`, or else the inputs of a start."""
    value = None if text is msgspec.UNSET else with_visible_rounding(bytes(text))
    if value is None or call.node.level() < LEVEL_0_24:
        return
    try:
        found = await call.call_leader(
            GetDeclaredTypes(call.caller.tenant, workflow_id, version, execution_id)
        )
    except (NotFound, Forbidden, AgreementNeeded, Conflict):  # The request itself reports this.
        return
    types = msgspec.json.decode(found, type=DeclaredTypes | None)
    if types is not None and (issue := rounded_decimal(types, signal, value)):
        code = "inputs_invalid" if signal is None else "signal_invalid"
        raise RequestInvalid(
            issue.message, code=code, status=422, problems=[Problem(issue.path, issue.message)]
        )
