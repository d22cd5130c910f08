"""Whose rights a release has that begins when nobody is there: those that its caller has at that moment."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.caller import RECOVERY, Caller
from node.coordinator.leader.rights import workflow_of
from node.coordinator.leader.sight import is_barred, refuse
from node.errors import Forbidden
from node.features.optimizing.rows import Auto
from node.features.optimizing.state import in_git_text
from node.rights.permissions import Permission
from node.tenants import name_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

absent_s_max: Final = 30 * 86_400.0
"""So long `auto` and suggestions that wait act for a login whose end the cluster is not told: one at an issuer, by a
certificate, or without authentication. Then they stop, until somebody asks again."""


class Standing(NamedTuple):
    """`caller`: as they are now. None: they may not, for this reason; `is_over`: and will not."""

    caller: Caller | None
    why: str = ""
    is_over: bool = False


def to_keep(caller: Caller) -> Caller:
    """Without what is of one call. A token that is above the rules for an hour is bound by them later."""
    if caller.method == RECOVERY:
        caller = replace(caller, method="token" if caller.subject.startswith("token:") else "local")
    return replace(
        caller, asks=Permission.WRITE.value, carries=0, carrier="", signers=None, reason="", request_id=""
    )


def ends_at(leader: Coordinator, caller: Caller, since: float) -> float:
    """When nothing is done for them any more. The node's own user stays what they are."""
    if (token := leader.rights.token_of(caller.subject)) is not None:
        return token.expires_at
    return math.inf if caller.method == "local" else since + absent_s_max


def standing_of(leader: Coordinator, key: str, kept: Caller, since: float) -> Standing:
    """May they register an unsigned version of this workflow, and release it, without anybody else?"""
    caller = leader.rights.as_now(kept)
    if caller is None:
        return Standing(None, f"{kept.subject} is let in no more", is_over=True)
    if leader.cluster_clock.now() >= ends_at(leader, caller, since):
        text = f"{kept.subject} has asked for it {absent_s_max / 86_400:g} days ago (limit: absent_s_max)"
        return Standing(None, text, is_over=True)
    thing = workflow_of(name_of(key)[1])
    for permission in (Permission.WRITE, Permission.READ):
        verdict = leader.rights.verdict(replace(caller, signers=()), permission, thing)
        if verdict.answer != "yes":
            try:
                refuse(caller, permission, thing, verdict)
            except Forbidden as error:  # a rule may forbid it for some hours only
                return Standing(None, error.message, is_over=not is_barred(verdict))
    return Standing(caller)


def standing_of_auto(leader: Coordinator, key: str, auto: Auto) -> Standing:
    """Nobody logs in afresh for it, and nobody agrees."""
    if leader.state.workflows[key].applied:
        return Standing(None, in_git_text(name_of(key)[1]), is_over=True)
    return standing_of(leader, key, auto.caller, auto.since)
