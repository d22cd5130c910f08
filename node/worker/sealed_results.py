"""What of a task's result is sealed, and what stays readable for a coordinator."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from node.values.error_texts import LOOKED_FOR, normal_text
from node.values.policy_keys import keys_or_shared, masked_item_keys
from node.values.references import fields_of, object_of
from node.values.sealing import Sealer, Seals
from workflow import codec
from workflow.messages import SegmentResult, Spawn, StepError, StepPolicy, Wait

INPUTS: Final = codec.encode("inputs")
KEYS: Final = codec.encode("keys")


def sealed_result(
    result: SegmentResult, sealer: Sealer, policy: StepPolicy | None, keys_needed: Sequence[str]
) -> SegmentResult:
    """All of it under the key of its tenant."""
    wait = result.wait
    if wait is not None and wait.kind == "child" and wait.data is not None:
        wait = replace(wait, data=_sealed_request(wait.data, wait.name or "", sealer, keys_needed))
    elif wait is not None:
        wait = sealed_wait(wait, lambda _: sealer)
    return replace(
        result,
        outputs={step: sealer.seal(value) for step, value in result.outputs.items()},
        state=None if result.state is None else sealer.seal(result.state),
        error=None if result.error is None else sealed_error(result.error, sealer, policy),
        wait=wait,
        spawn=None if result.spawn is None else _sealed_spawn(result.spawn, sealer),
    )


def sealed_error(
    error: StepError, sealer: Seals, policy: StepPolicy | None, *, item: Seals | None = None
) -> StepError:
    """`item`: for the beginning of a loop's item, where that has other classes."""
    phrases: Sequence[str] = LOOKED_FOR
    if policy is not None and policy.retry is not None:
        phrases = (*phrases, *policy.retry.retry_on)
    message = str(error.message)
    # level 1 begins its texts so; the coordinator puts it before those that do not
    prefix = f"error executing node {error.node}: "
    begin = prefix if message.startswith(prefix) else ""
    sealed = sealer.seal_text(message.removeprefix(begin), phrases=phrases, like=normal_text)
    return replace(error, message=begin + sealed, item=(item or sealer).seal_text(error.item))


def _sealed_request(request: bytes, name: str, sealer: Sealer, keys_needed: Sequence[str]) -> bytes:
    fields = dict(fields_of(request) or [])
    inputs = fields.get(INPUTS)
    if inputs is not None:
        keys = keys_or_shared(keys_needed, inputs, sealer.tenant, name)
        marks = {text: key and sealer.mark("key", key) for text, key in zip(keys_needed, keys, strict=True)}
        fields[INPUTS] = sealed_fields(inputs, sealer)
        fields[KEYS] = codec.encode(marks)
    return object_of(list(fields.items()))


def sealed_wait(wait: Wait, of: Callable[[str], Seals]) -> Wait:
    """One that starts no execution. `of`: the sealer for a part, by its name in `StepFlow.parts`."""
    if wait.kind.startswith("cache_"):
        data = None if wait.data is None else of("value").seal(wait.data)
        return replace(wait, name=of("name").mark("cache", wait.name or ""), data=data)
    if wait.kind == "rate":
        return replace(wait, name=of("name").mark("rate", wait.name or ""))
    if wait.ask is not None:
        parts = ["text", *[f"show.{name}" for name in wait.ask.names]]
        ask = replace(
            wait.ask,
            title=None if wait.ask.title is None else of("title").seal(wait.ask.title),
            values=[of(part).seal(value) for part, value in zip(parts, wait.ask.values, strict=True)],
            deputies=tuple(map(of("escalate").seal_text, wait.ask.deputies)),
        )
        wait = replace(wait, ask=ask)
    if wait.kind == "signal" and wait.data is not None:  # who may decide
        approvers = codec.decode(wait.data)
        return replace(wait, data=codec.encode([of("approvers").seal_text(name) for name in approvers]))
    return wait


def _sealed_spawn(spawn: Spawn, sealer: Sealer) -> Spawn:
    items = [sealed_fields(item, sealer) for item in spawn.items]
    carry = None if spawn.carry is None else sealer.seal(spawn.carry)
    keys = masked_item_keys(spawn.keys, lambda _, key: sealer.mark("key", key))
    return replace(
        spawn, items=items, carry=carry, digest=spawn.digest and sealer.digest(spawn.digest), keys=keys
    )


def sealed_fields(value: bytes, sealer: Seals) -> bytes:
    """An object whose fields are replaced one by one elsewhere: each is sealed by itself."""
    fields = fields_of(value)
    return sealer.seal(value) if fields is None else sealer.seal_fields(fields)
