"""At the leader: what a schedule says of a trigger, against the packages and connections that there are."""

from __future__ import annotations

from difflib import get_close_matches
from secrets import token_hex
from typing import TYPE_CHECKING, Literal

from node.coordinator.state.connections import connection_in
from node.coordinator.state.packages import PACKAGES_LEVEL, Shelf
from node.coordinator.state.state import State
from node.errors import Conflict, Problem, RequestInvalid
from node.features.schedules.deciding import SCHEDULES
from node.features.schedules.definition import definition_of
from node.features.schedules.rows import Key
from node.features.schedules.triggers.rows import PARTITIONS, TRIGGERS, Trigger
from node.features.schedules.triggers.when import Listening
from workflow.packages.described import Package
from workflow.packages.fields import problems_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

Positions = Literal["", "keep", "forget"]


def trigger_for(leader: Coordinator, tenant: str, listening: Listening) -> Trigger:
    """As a new one. Raises RequestInvalid, Conflict."""
    leader.check_level(PACKAGES_LEVEL)
    package = _package(leader.state.packages.shelf, listening)
    described, path = package.triggers[listening.type], f"when.{listening.type}"
    if problems := problems_of(described.schema, listening.fields, path):
        raise _invalid(*[Problem(each.path, each.message) for each in problems])
    if described.connection and (name := listening.connection):
        row = connection_in(leader.state.vault.of_tenant(tenant), name)
        if row is None:
            advice = f"thaiyyal-node connections set {name} --type {described.connection}"
            text = f"there is no connection {name!r}: {advice}"
            raise _invalid(Problem(f"{path}.connection", text))
        if row.type != described.connection:
            text = f"{name!r} is of type {row.type}, and this takes one of type {described.connection}"
            raise _invalid(Problem(f"{path}.connection", text))
    return Trigger(
        type=listening.type,
        pin=package.pin,
        has_positions=described.has_positions,
        has_partitions=described.has_partitions,
        queue=listening.queue,
        labels=listening.labels,
        begin=listening.begin,
        known_as=f"thaiyyal{token_hex(8)}"[:23],  # what every MQTT broker takes as a client id
    )


def _package(shelf: Shelf, listening: Listening) -> Package:
    name, known = listening.type, shelf.newest("triggers")
    if name not in known:
        near = get_close_matches(name, list(known), n=1, cutoff=0.75)
        advice = f"did you mean {near[0]!r}?" if near else "add its package: thaiyyal-node packages add NAME"
        raise _invalid(Problem(f"when.{name}", f"there is no such trigger; {advice}"))
    versions = {each.version: each for each in shelf.versions(known[name].name) if name in each.triggers}
    if listening.version and listening.version not in versions:
        text = f"{known[name].name} has {name} in {', '.join(versions)}, not in {listening.version}"
        raise _invalid(Problem("when.version", text))
    return versions.get(listening.version, known[name])


def _invalid(*problems: Problem) -> RequestInvalid:
    text = "; ".join(f"{each.path}: {each.message}" for each in problems[:5])
    return RequestInvalid(text, code="invalid_value", status=400, problems=problems)


def forgets(state: State, key: Key, trigger: Trigger, listening: Listening, said: Positions) -> bool:
    """Does the schedule begin anew when it is changed to this? Raises Conflict where only a person can tell: an offset
    in one topic means nothing in another, and to forget it passes messages over."""
    known = TRIGGERS.of(state).get(key)
    if known is None:
        return False
    before = definition_of(SCHEDULES.of(state)[key].definition).listening
    assert before is not None, "it has a trigger"
    if _kind(known) != _kind(trigger):
        return True
    changed = listening.differences(before)
    if not trigger.has_positions:
        return False
    if not changed:  # a number may name what is read, too
        return said == "forget" and listening.fields != before.fields
    rows = PARTITIONS.of(state)
    if said or all(rows[(*key, name)].ledger.position is None for name in rows.of_schedule(key)):
        return said != "keep"
    raise Conflict(
        f"{', '.join(changed)} of {trigger.type} would change. If it reads the same messages as before, say "
        f"positions=keep; else positions=forget, and it begins at {listening.begin!r}"
    )


def reads_the_same(state: State, key: Key, trigger: Trigger, listening: Listening) -> bool:
    """Would the schedule keep its positions, without a person's word?"""
    try:
        return not forgets(state, key, trigger, listening, "")
    except Conflict:
        return False


def _kind(trigger: Trigger) -> tuple[str, bool, bool]:
    return trigger.type, trigger.has_positions, trigger.has_partitions
