"""The idempotency keys of starts and forks, and the responses to repeated requests.

A client's key is remembered for a day by default, and the request is rejected if the tenant has too many keys. The keys
of events and webhook deliveries have a separate limit, at which the oldest is evicted. Many senders do not retry a
rejection, and they must not use up the keys of the tenant's own clients.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Protocol

from node.coordinator.state.effects import CommandRefused, CommandResponse, StartAccepted
from node.coordinator.state.executions.idempotency_table import SENDER_KEY_SUFFIX, DedupeRecord
from node.coordinator.state.executions.key_index import BusinessKey
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State


class KeyedRequest(Protocol):
    """A `Start` or a `Fork`, which can have an idempotency key."""

    @property
    def id(self) -> str: ...
    @property
    def tenant(self) -> str: ...
    @property
    def key(self) -> str | None: ...
    @property
    def digest(self) -> bytes: ...


def dedupe_key_of(tenant: str, key: str, starter: TriggerOrigin | None) -> tuple[str, str]:
    """Return the key in `State.dedupe` for an idempotency key."""
    return (tenant + SENDER_KEY_SUFFIX if starter is not None else tenant), key


def _dedupe_key(command: KeyedRequest) -> tuple[str, str]:
    return dedupe_key_of(command.tenant, command.key or "", getattr(command, "starter", None))


def response_if_repeated(state: State, command: KeyedRequest) -> CommandResponse:
    """Return the response for a request whose idempotency key was already used, or None if the key is new."""
    earlier = state.dedupe.get(_dedupe_key(command))
    if earlier is None:
        return None
    if earlier.digest != command.digest:
        return CommandRefused(
            "idempotency_key_reused",
            f"idempotency key {command.key!r} was used for another request (execution {earlier.execution_id})",
        )
    return StartAccepted(earlier.execution_id, state.executions.get(earlier.execution_id), True)


def key_limit_refusal(state: State, command: KeyedRequest) -> CommandRefused | None:
    """Return a refusal if the command has a client key and the tenant is at its key limit, and otherwise None."""
    tenant = command.tenant
    count = state.dedupe.counts.get(tenant, 0)
    is_clients = command.key is not None and _dedupe_key(command)[0] == tenant
    if is_clients and count >= state.limits.dedupe_keys_max:
        return CommandRefused(
            "overloaded",
            f"tenant {tenant!r} has {count} idempotency keys of the last {state.limits.dedupe_keep_s / 3600:g} h",
            limit="dedupe_keys_max",
        )
    return None


def remember_key(state: State, command: KeyedRequest) -> None:
    """Store the command's new idempotency key, if it has one."""
    if command.key is not None:
        _remember(state, _dedupe_key(command), command.id, command.digest)


def remember_joined(state: State, command: KeyedRequest, execution_id: str) -> None:
    """Store which execution a start has joined. Its own ID is remembered too, because it may be forwarded twice."""
    if command.key is not None:
        _remember(state, _dedupe_key(command), execution_id, command.digest)
    else:
        _remember(state, _joined_key(command), execution_id, b"")


def response_if_joined(state: State, command: KeyedRequest) -> StartAccepted | None:
    """Return the response for a start that has already joined another execution, or None."""
    earlier = state.dedupe.get(_joined_key(command))
    if earlier is None:
        return None
    return StartAccepted(earlier.execution_id, state.executions.get(earlier.execution_id), True)


def remember_signal(
    state: State, business_key: BusinessKey, key: str | None, digest: str, execution_id: str
) -> None:
    """Store which execution has received a signal by key, so that a repetition does not reach the next one."""
    if key is not None:
        _remember(state, _signal_key(business_key, key), execution_id, digest.encode())


def first_receiver(state: State, business_key: BusinessKey, key: str | None) -> tuple[str, str]:
    """Return the execution ID and the digest of the signal with this idempotency key. Both are "" for a new key."""
    earlier = None if key is None else state.dedupe.get(_signal_key(business_key, key))
    return ("", "") if earlier is None else (earlier.execution_id, earlier.digest.decode())


def reused_signal_key(earlier: str | None, digest: str) -> CommandRefused | None:
    """Return a refusal if the digests of two signals with the same idempotency key are both known, and differ."""
    if not earlier or not digest or earlier == digest:
        return None
    text = "the idempotency key was used for a signal or an update with another name, payload or step"
    return CommandRefused("idempotency_key_reused", text)


def remember_fork(state: State, tenant: str, origin: str, fork_id: str) -> None:
    """Store that an execution has a fork, so that a retry does not repeat the fork's writes."""
    _remember(state, _fork_key(tenant, origin, len(forks_of(state, tenant, origin))), fork_id, b"")


def forks_of(state: State, tenant: str, origin: str) -> list[str]:
    """Return the IDs of an execution's forks, oldest first."""
    ids: list[str] = []
    while (record := state.dedupe.get(_fork_key(tenant, origin, len(ids)))) is not None:
        ids.append(record.execution_id)
    return ids


def _fork_key(tenant: str, origin: str, index: int) -> tuple[str, str]:
    return f"{tenant}\nforks{SENDER_KEY_SUFFIX}", f"{origin}/{index}"


def _signal_key(business_key: BusinessKey, key: str) -> tuple[str, str]:
    digest = sha256(ascii((*business_key[1:], key)).encode()).hexdigest()[:32]
    return f"{business_key[0]}\nsignals{SENDER_KEY_SUFFIX}", digest


def _joined_key(command: KeyedRequest) -> tuple[str, str]:
    return f"{command.tenant}\njoined{SENDER_KEY_SUFFIX}", command.id


def _remember(state: State, key: tuple[str, str], execution_id: str, digest: bytes) -> None:
    keys, number = state.dedupe, state.accepted
    order = keys.order.get(key[0], ())
    if order and not level_19.applies(state):  # A start that joins an execution has no number of its own.
        number = max(number, keys[order[-1]].number + 1)
    keys.add(key, DedupeRecord(execution_id, digest, state.now, number))
    if key[0].endswith(SENDER_KEY_SUFFIX):
        order = keys.order[key[0]]
        if len(order) > state.limits.schedules.sent_known_max:
            keys.remove(order[0])
