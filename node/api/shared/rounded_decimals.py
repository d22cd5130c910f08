"""Refuses a request with a number that a `Decimal` would receive rounded (node/language/rounded_numbers.py).

A short text is searched first, because that is cheaper than a request to the leader. A long one is searched only if
its receiver declares a `Decimal`, and in a thread. An upload was searched when it arrived, so only the fact that it has
such a number is known.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote_to_bytes

import msgspec

from node.api.call import Call
from node.api.shared.queries import GetDeclaredTypes
from node.coordinator.engine import StartRequest
from node.coordinator.leader.admission.type_checks import thread_steps_max
from node.errors import AgreementNeeded, Conflict, Forbidden, NotFound, Problem, RequestInvalid
from node.language import codec
from node.language.declared_types import DeclaredTypes
from node.language.definition import ValidationIssue
from node.language.rounded_numbers import rounded_decimal
from node.schema.feature_levels import LEVEL_0_24
from node.values.references import ReferenceInvalid, find_json_references
from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.contract.rounded_numbers import rounded_numbers

short_bytes_max: Final = 16 * 1024
_Text = bytes | msgspec.Raw | msgspec.UnsetType


class _Definition(msgspec.Struct):
    types: Any = None


def values_of(request: StartRequest) -> list[tuple[str | None, bytes | None]]:
    """Return the inputs of a start with the name None, and the name and the payload of its signal."""
    signal = request.signal
    return [(None, request.inputs), *([] if signal is None else [(signal.name, signal.payload)])]


async def refuse_rounded_start(call: Call, text: _Text, request: StartRequest) -> None:
    """Raise RequestInvalid for a rounded decimal in the inputs or the signal of a start that was built from `text`."""
    for name, value in values_of(request):
        await refuse_rounded_decimals(
            call,
            text,
            value,
            signal=name,
            workflow=request.workflow,
            workflow_id=request.workflow_id or "",
            version=request.version,
        )


async def refuse_rounded_decimals(
    call: Call,
    text: _Text,
    value: bytes | None,
    *,
    signal: str | None = None,
    workflow: bytes | None = None,
    workflow_id: str = "",
    version: VersionPin = None,
    execution_id: str = "",
) -> None:
    """Raise RequestInvalid for a rounded decimal in the payload of `signal`, or else in the inputs of a start.

    `value` is that payload or those inputs, and was read from `text`. `workflow` is an inline definition.
    """
    if text is msgspec.UNSET or value is None:
        return
    upload = await _rounded_upload(call, value) if b"$payload" in value else ""
    if not upload and len(text) <= short_bytes_max and not _search(text):
        return
    if call.node.level() < LEVEL_0_24:
        return
    query = GetDeclaredTypes(call.caller.tenant, workflow_id, version, execution_id)
    definition = workflow or await request_types(call.call_leader, query)
    if upload and _has_decimals(definition):
        message = (
            f"payload {upload} has a number with more than 15 digits, which a Decimal of this workflow could "
            "receive rounded; upload such numbers as strings"
        )
        raise _refusal(signal, ValidationIssue("inputs" if signal is None else "payload", message))
    await refuse_rounded(definition, signal, value, lambda: _search(text))


async def _rounded_upload(call: Call, value: bytes) -> str:
    """Return the name of an upload in `value` that has `rounded_numbers`, or ""."""
    with suppress(NotFound, ReferenceInvalid):  # The start or the signal itself reports this.
        for name in find_json_references(value):
            if (await call.node.payloads.look(name, call.caller.tenant)).view.is_rounded:
                return name.hex()
    return ""


def _has_decimals(definition: bytes) -> bool:
    return b'"decimal"' in definition or b'"exact"' in definition  # See `Schema.format`.


def _refusal(signal: str | None, issue: ValidationIssue) -> RequestInvalid:
    code = "inputs_invalid" if signal is None else "signal_invalid"
    return RequestInvalid(issue.message, code=code, status=422, problems=[Problem(issue.path, issue.message)])


async def request_types(
    call_leader: Callable[[GetDeclaredTypes], Awaitable[str]], query: GetDeclaredTypes
) -> bytes:
    """Return a definition that has only the `types` of the requested one."""
    try:
        return b'{"types":%b}' % (await call_leader(query)).encode()
    except NotFound, Forbidden, AgreementNeeded, Conflict:  # The start or the signal itself reports this.
        return b"{}"


async def refuse_rounded(
    definition: bytes, signal: str | None, value: bytes | None, search: Callable[[], frozenset[float]]
) -> None:
    """Raise RequestInvalid if a `Decimal` in `value` is one of the numbers that `search` returns."""
    if value is None or not _has_decimals(definition):
        return

    def find() -> ValidationIssue | None:
        try:
            data = msgspec.json.decode(definition, type=_Definition).types
            types = msgspec.convert(data, DeclaredTypes, strict=False)
            if rounded := search():
                return rounded_decimal(types, signal, codec.decode(value), rounded, thread_steps_max)
        except msgspec.MsgspecError, codec.CodecError, RecursionError:
            pass  # The request itself reports this.
        return None

    if issue := await asyncio.to_thread(find):
        raise _refusal(signal, issue)


def _search(text: bytes | msgspec.Raw) -> frozenset[float]:
    """Search JSON, which can be the field `payload` of a form."""
    body = bytes(text)
    return rounded_numbers(unquote_to_bytes(body) if body.startswith(b"payload=") else body)
