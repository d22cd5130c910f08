"""Replaces each `WORKFLOW/KEY` in a captured call with the ID of the execution that it names now."""

from __future__ import annotations

from typing import Final

import msgspec

from node.api.call import Call
from node.api.change_requests.capture import CapturedCall
from node.api.requests.short_ids import execution_id_of, execution_named
from node.api.shared.key_addresses import KeyAddressedParameters

_FIELDS: Final = frozenset({"execution", "executions"})


async def without_business_keys(call: Call, captured: CapturedCall) -> CapturedCall:
    """Return the call with execution IDs, so that approvers know its target and see no key. Raises `NotFound`."""
    if type(call.parameters) is KeyAddressedParameters:
        await execution_id_of(call)
        return captured._replace(target=call.parameters.target(call.route, captured.target))
    names = _FIELDS.intersection(call.route.body.__struct_fields__ if call.route.body is not None else ())
    try:
        fields = msgspec.json.decode(captured.body, type=dict[str, msgspec.Raw]) if names else {}
        named = {
            name: msgspec.json.decode(fields[name], type=str | list[str] | None)
            for name in names & set(fields)
        }
    except msgspec.DecodeError, RecursionError:  # The body names no execution, or the handler rejects it.
        return captured
    for name, given in named.items():
        items = [given] if isinstance(given, str) else given or []
        if any("/" in each for each in items):
            ids = [await execution_named(call, each) if "/" in each else each for each in items]
            fields[name] = msgspec.Raw(msgspec.json.encode(ids[0] if isinstance(given, str) else ids))
            captured = captured._replace(body=msgspec.json.encode(fields))
    return captured
