"""Explains why a node is not ready, and which commands fix it. This module has no side effects.

Waiting is often correct, because the other nodes may start later or the network may recover. So the node keeps trying,
and reports after `ADVICE_S` what it is waiting for. If waiting cannot help, the advice is final and the node exits with
it.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from node.identity.sites import MAY_BE_CUT_OFF
from node.process.start_command import TOKEN_PLACEHOLDER, StartCommand

_LISTED_MAX: Final = 5
_ADDRESS_PLACEHOLDER: Final = "HOST:7411"
_NEW_TOKEN: Final = frozenset({"token_unknown", "token_expired", "token_used", "token_role", "wrong_cluster"})
_NEW_DIRECTORY: Final = frozenset({"member_exists", "member_removed"})
_OTHER_ADDRESS: Final = frozenset({"unreachable", "not_a_node", "address_invalid", "no_address_works"})


class StartupAdvice(NamedTuple):
    """A diagnosis, with the commands to run in order. Uppercase words in them are placeholders.

    `topic` is one word. The advice need not be repeated while the topic stays the same.
    """

    topic: str
    text: str
    commands: tuple[str, ...] = ()
    is_final: bool = False

    def __str__(self) -> str:
        return "\n    ".join((self.text, *self.commands))


@dataclass(frozen=True, slots=True, kw_only=True)
class NotReadyState:
    """The facts that a node that is not ready knows about itself and its peers."""

    node_id: str
    data_dir: Path
    command: StartCommand
    reason: str  # why it is not ready
    removed: bool = False  # according to another member
    api: str = ""  # the `--node` value for commands, or "" if they need none
    places: Sequence[str] = ()  # where it looks for others
    refused_at: Sequence[str] = ()  # addresses that report this node as removed
    # addresses of another cluster, if none of the remaining ones is promising
    foreign: Collection[str] = ()
    alone: bool = False  # No peer responds.
    last_error: str = ""  # from peer discovery
    # unresponsive voters according to the local log: ID -> address
    silent: Mapping[str, str] = field(default_factory=dict)
    voters: int = 0  # according to the local log; 0 without one
    is_spread: bool = False  # the cluster has several regions


def advise(state: NotReadyState) -> StartupAdvice:
    """Return the advice for a node that has not been ready for `ADVICE_S`."""
    if state.removed:
        return StartupAdvice(
            "removed",
            f"node {state.node_id} was removed from its cluster, and a removed node cannot rejoin. To add "
            "this machine as a new node, create a join token on a member, then move the data directory away "
            "and join from here:",
            _rejoin(state),
            is_final=True,
        )
    if state.foreign and state.alone:
        return StartupAdvice(
            "foreign",
            f"node {state.node_id} finds only a different cluster at the addresses that it knows "
            f"({_format_list(state.foreign)}). The cluster was recovered or restored, or its CA was rotated "
            "without this node. If this node's cluster is elsewhere, start it with --join HOST:PORT of one "
            "of its members. To join the cluster that it found, create a join token on a member, then move "
            "the data directory away and start again (data that exists only in this directory will not be in "
            "that cluster):",
            _rejoin(state),
            is_final=True,
        )
    if state.silent and len(state.silent) * 2 >= state.voters:
        silent = _format_list(
            f"{node_id} at {address or '?'}" for node_id, address in sorted(state.silent.items())
        )
        caution = f"{MAY_BE_CUT_OFF} " if state.is_spread else ""
        return StartupAdvice(
            "voters",
            f"{len(state.silent)} of {state.voters} voters are not responding, and the cluster accepts "
            f"nothing without a majority: {silent}. {caution}Start them, and this node will continue "
            "automatically. Only if they are permanently lost, stop the remaining nodes and preview a "
            "recovery from this node alone:",
            (state.command.subcommand("cluster", "recover", "--single", "--data-dir", str(state.data_dir)),),
        )
    if state.alone:
        last_word = f" (last error: {state.last_error})" if state.last_error else ""
        return StartupAdvice(
            "alone",
            f"no other node responds at {_format_list(state.places)}{last_word}. Start the other nodes; this "
            "node will continue to retry. If they have moved, stop this node and give it the cluster port of "
            "one of them (the ADDRESS column of `thaiyyal-node cluster members`):",
            (state.command.with_options(join=_ADDRESS_PLACEHOLDER, token=None),),  # A member needs no token.
        )
    return StartupAdvice(
        "leader",
        f"{state.reason}. Other nodes respond, but none is the leader: most voters are down or cannot reach "
        "each other. Find out which ones, and start them:",
        (state.command.subcommand("cluster", "members", *(("--node", state.api) if state.api else ())),),
    )


def commands_after_join_refusal(
    reason: str, *, place: str, data_dir: Path, command: StartCommand
) -> tuple[str, ...]:
    """Return the commands to run after a first start with `--join` has failed.

    `reason` is a code of `JoinRefused`. `address` is the cluster port that was found in place of the given one.
    """
    make_token = command.subcommand("cluster", "tokens", "create")
    if reason in _NEW_TOKEN:
        return (make_token, command.with_options(token=TOKEN_PLACEHOLDER))
    if reason in _NEW_DIRECTORY:
        return (make_token, _move(data_dir, "old"), command.with_options(token=TOKEN_PLACEHOLDER))
    if reason in _OTHER_ADDRESS:
        return (command.with_options(join=place or _ADDRESS_PLACEHOLDER),)
    return ()


def _rejoin(state: NotReadyState) -> tuple[str, ...]:
    """Return the commands that replace a former member with a new node on the same machine."""
    # Prefer an address that responded.
    address = next(iter((*state.foreign, *state.refused_at, *state.places)), _ADDRESS_PLACEHOLDER)
    return rejoin_commands(state.command, state.data_dir, state.node_id, address)


def rejoin_commands(
    command: StartCommand, data_dir: Path, suffix: str, address: str = _ADDRESS_PLACEHOLDER
) -> tuple[str, ...]:
    """Return the commands that rename the data directory with `suffix`, and join as a new node."""
    return (
        command.subcommand("cluster", "tokens", "create"),
        _move(data_dir, suffix),
        command.with_options(join=address, token=TOKEN_PLACEHOLDER),
    )


def _move(data_dir: Path, suffix: str) -> str:
    return shlex.join(("mv", str(data_dir), f"{data_dir}.{suffix}"))


def _format_list(names: Iterable[str]) -> str:
    listed = list(names)
    return ", ".join(listed[:_LISTED_MAX]) + (" …" if len(listed) > _LISTED_MAX else "")
