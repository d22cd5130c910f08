"""Checks starts and signals against the declared types of a code workflow, before they are proposed.

`bind_inputs` has already checked the inputs that are readable. This module checks signals and the values that are
encrypted or large, and asks the workflow's code about the types that a schema cannot describe. If a value cannot be
read, or the code does not respond, the value is accepted. The function then rejects it
(thaiyyal/workflows/values/arrivals.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from node.coordinator.definition_cache import CompiledDefinition, DefinitionCache
from node.coordinator.engine import StartRequest
from node.coordinator.leader.operations.callbacks import is_callback, payload_type_name
from node.coordinator.leader.operations.signal_steps import SignalSteps
from node.coordinator.replica import Replica
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.lifecycle.business_keys import StartOptions
from node.coordinator.run.lifecycle.keyed_signals import can_receive
from node.coordinator.state.executions.execution import Execution
from node.errors import Problem, RequestInvalid
from node.language import codec
from node.language.declared_types import TAG, Schema, steps_max
from node.language.inputs import type_problems
from node.language.messages import NewDataKey
from node.language.values import StringPtr, Value
from node.values.encrypted_format import is_opaque
from node.values.references import VALUE_INLINE_MAX

UNREAD: Final = codec.encode(StringPtr(None))
"""Stands for a payload that was not loaded. It has no JSON type, so it matches every schema."""
thread_steps_max: Final = 5_000_000
"""The number of values that the check of a large value visits."""
_TAG: Final = codec.encode(TAG)
_ANY: Final = Schema()
_NO_INPUTS: Final = codec.encode({})
Subject = str | tuple[str, bool] | None
"""The name of a signal; or the ID of a step and whether its compensation gets the result; or None for the inputs."""


class Plaintext(NamedTuple):
    """A value with its payloads loaded and decrypted."""

    value: bytes
    is_encrypted: bool = False
    is_whole: bool = True  # Otherwise, the value or some of its parts are `UNREAD`.


NOT_READABLE: Final = Plaintext(UNREAD, is_whole=False)


class FunctionAccess(Protocol):
    """Gives the leader access to stored values and to deployed code."""

    async def plaintext(
        self, tenant: str, value: bytes, new_key: NewDataKey | None, *, reads_files: bool
    ) -> Plaintext:
        """Load and decrypt as much of a value as possible."""

    async def refusal(
        self, tenant: str, compiled: CompiledDefinition, subject: Subject, value: Value
    ) -> tuple[str, str] | None:
        """Return the field and the reason if the code refuses a value."""


class TypeChecks:
    """Refuses the inputs and signals that a workflow function could not convert."""

    def __init__(
        self, replica: Replica, definition_cache: DefinitionCache, signal_steps: SignalSteps
    ) -> None:
        self._replica = replica
        self._definition_cache = definition_cache
        self._signal_steps = signal_steps
        self.access: FunctionAccess | None = None
        """Set when the node is assembled."""

    async def check_inputs(
        self, tenant: str, compiled: CompiledDefinition, inputs: bytes | None, new_key: NewDataKey | None
    ) -> None:
        """Raise RequestInvalid if inputs that `compiled.bind` has accepted do not have their declared types."""
        if (types := compiled.types) is None:
            return
        given, needs_code = inputs or _NO_INPUTS, types.inputs_need_code
        if not (needs_code or _TAG in given or is_opaque(given)):
            return
        plain, is_encrypted, is_whole = await self._plaintext(tenant, given, new_key, needs_code)
        if plain == UNREAD:
            return
        values = await _run(plain, lambda _: codec.decode(plain))
        issues = [] if plain is given else await _run(plain, partial(type_problems, types, values))
        problems = [Problem(each.path, each.message) for each in issues]
        asks = is_whole and not problems and (needs_code or _TAG in plain)
        if asks and (found := await self._ask(tenant, compiled, None, values)):
            path, reason = found[0], _reason(found[1], is_encrypted)
            text = f"input {path!r}: {reason}" if path else f"inputs: {reason}"
            problems = [Problem(f"inputs.{path}".removesuffix("."), text)]
        if problems:
            raise RequestInvalid(problems[0].message, code="inputs_invalid", status=422, problems=problems)

    async def check_signal(self, x: Execution, name: str, payload: bytes) -> None:
        """Raise RequestInvalid if the function of an execution would reject the payload of a signal."""
        definition = self._replica.state.definitions[x.plan]
        awaited = self._signal_steps.awaited(x.plan) or ()
        if is_callback(definition.program, name):
            awaited, name = (), payload_type_name(x, name)
        if definition.program.function_segment >= 0 and not any(
            each.type == APPROVAL and each.may_wait_for(name) for each in awaited
        ):
            compiled = await self._definition_cache.compiled(definition.payload, x.plan)
            await self._check_payload(x.tenant, compiled, name, payload, None)

    async def check_result(
        self, x: Execution, compiled: CompiledDefinition, step: str, result: bytes, *, is_compensated: bool
    ) -> None:
        """Raise RequestInvalid if a result that a caller supplies for a function's step does not have its type."""
        plain, is_encrypted, is_whole = await self._plaintext(x.tenant, result, None, True)
        value = await _run(plain, lambda _: codec.decode(plain))
        if is_whole and (found := await self._ask(x.tenant, compiled, (step, is_compensated), value)):
            text = (
                f"the compensation of {step} needs the result of the write; send it as `result` (--value)"
                if value is None
                else f"the value does not fit step {step}: {found[0]}: {_reason(found[1], is_encrypted)}"
            )
            raise RequestInvalid(text, code="invalid_value", status=422, problems=[Problem(found[0], text)])

    async def check_keyed_signal(
        self, request: StartRequest, compiled: CompiledDefinition, options: StartOptions
    ) -> None:
        """Check the signal of resolved options for the execution that would get it, or else for a new one."""
        state, signal = self._replica.state, options.signal
        assert signal is not None
        for x in state.business_keys.in_order(
            (request.tenant, request.workflow_id or "", options.business_key)
        ):
            if can_receive(state, x, signal.name, signal.readers.get(x.plan, [])):
                return await self.check_signal(x, signal.name, signal.payload)
        return await self._check_payload(request.tenant, compiled, signal.name, signal.payload, request.row)

    async def _check_payload(
        self, tenant: str, compiled: CompiledDefinition, name: str, payload: bytes, new_key: NewDataKey | None
    ) -> None:
        if (types := compiled.types) is None:
            return
        schema = types.of_signal(name) or _ANY
        plain, is_encrypted, is_whole = await self._plaintext(tenant, payload, new_key, schema.needs_code)
        if schema is _ANY and _TAG not in plain:
            return
        asks = is_whole and (schema.needs_code or _TAG in plain)
        value = await _run(plain, lambda _: codec.decode(plain))
        if mismatch := await _run(plain, partial(types.mismatch, schema, value, name=name)):
            problem = Problem(f"payload{mismatch.path}", f"payload{mismatch.path} {mismatch.text}")
        elif asks and (found := await self._ask(tenant, compiled, name, value)):
            problem = Problem(found[0], f"{found[0]}: {_reason(found[1], is_encrypted)}")
        else:
            return
        kind = types.handlers[name].kind if name in types.handlers else "signal"
        text, code = (
            f"{kind} {name} was not accepted: {problem.message}",
            "signal_invalid" if kind == "signal" else "payload_invalid",
        )
        raise RequestInvalid(text, code=code, status=422, problems=[problem])

    async def _plaintext(
        self, tenant: str, value: bytes, new_key: NewDataKey | None, reads_files: bool
    ) -> Plaintext:
        if not is_opaque(value):
            return Plaintext(value)
        if self.access is None:
            return NOT_READABLE
        found = await self.access.plaintext(tenant, value, new_key, reads_files=reads_files)
        if not (found.is_whole or reads_files) and _TAG in found.value:  # Only the code can read a tag.
            return await self.access.plaintext(tenant, value, new_key, reads_files=True)
        return found

    async def _ask(
        self, tenant: str, compiled: CompiledDefinition, subject: Subject, value: Value
    ) -> tuple[str, str] | None:
        return None if self.access is None else await self.access.refusal(tenant, compiled, subject, value)


async def _run[T](value: bytes, work: Callable[[int], T]) -> T:
    """Call `work` with its limit of steps, in a thread if the value is large."""
    if len(value) <= VALUE_INLINE_MAX:
        return work(steps_max)
    return await asyncio.to_thread(work, thread_steps_max)


def _reason(text: str, is_encrypted: bool) -> str:
    """Return the message of a validator, unless it may quote encrypted data. Triggers store errors unencrypted."""
    return "it is refused by the validation of its type" if is_encrypted else text
