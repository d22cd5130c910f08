"""Tests drafts and conditional workflow saves in the replicated state."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from node.authorization.caller import person_of
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import DraftLimits, Limits
from node.errors import NotFound
from node.features.editor.drafts import queries
from node.features.editor.drafts.background import DraftExpiryService
from node.features.editor.drafts.state import DRAFTS, DiscardDraft, DraftSummary, ExpireDrafts, PutDraft
from tests.support.rigs.forwarding_rig import engine_of
from tests.unit.coordinator.plans import Machine, chain
from tests.unit.coordinator.rig import running

ABOUT = DraftSummary("", 0, "", 0, 1)
DAY = 86_400.0


def put(id: str = "a", revision: str = "r1", replaces: list[str] | None = None, **more: Any) -> PutDraft:
    return replace(PutDraft("shop", id, "ann", revision, replaces, ABOUT, revision.encode()), **more)


def refusal(machine: Machine, command: c.Command, after: float = 0.0) -> str:
    answer = machine.do(command, after=after).answers[-1]
    return (answer.limit or answer.code) if isinstance(answer, CommandRefused) else ""


def limited(**limits: Any) -> Machine:
    machine = Machine()
    machine.do(c.Configure(Limits(drafts=DraftLimits(**limits))))
    return machine


def test_the_second_of_two_updates_from_the_same_revision_is_rejected():
    machine = Machine()
    machine.do(put(replaces=[]), put(revision="tab1", replaces=["r1"]))
    assert refusal(machine, put(revision="tab2", replaces=["r1"])) == "conflict"
    assert refusal(machine, DiscardDraft("shop", "a", "ann", ["r1"])) == "conflict"
    assert refusal(machine, put(revision="tab1", replaces=["r1"])) == "", "a repetition"
    assert DRAFTS.of(machine.state)["shop", "a"].content == b"tab1"


def test_a_late_write_does_not_restore_a_discarded_draft():
    machine = Machine()
    machine.do(put(replaces=[]), DiscardDraft("shop", "a", "ann", None))
    assert refusal(machine, put(replaces=[])) == "conflict"
    assert refusal(machine, put(revision="r2", replaces=["r1"])) == "conflict"
    assert DRAFTS.of(machine.state)["shop", "a"].content == b""


def test_nobody_writes_or_discards_the_draft_of_another():
    machine = Machine()
    machine.do(put())
    assert refusal(machine, put(revision="r2", person="bob")) == "conflict"
    assert refusal(machine, DiscardDraft("shop", "a", "bob", None)) == "not_found"
    assert refusal(machine, put(revision="r2", person="bob", tenant="other")) == ""


@pytest.mark.parametrize(
    ("limit", "most"), [("per_person_max", 2), ("per_tenant_max", 2), ("bytes_per_tenant_max", 5)]
)
def test_at_a_limit_no_draft_is_added_but_existing_ones_can_be_updated(limit: str, most: int):
    machine = limited(**{limit: most})
    machine.do(put("a"), put("b"))
    assert refusal(machine, put("c")) == limit
    assert refusal(machine, put("b", "r2")) == ""
    assert refusal(machine, put("c", tenant="other")) == ""
    machine.do(DiscardDraft("shop", "a", "ann", None))
    assert refusal(machine, put("c")) == ""


def test_only_the_newest_tombstones_of_discarded_drafts_are_retained():
    machine = limited(discarded_kept=2)
    for id in "cba":
        machine.do(put(id), DiscardDraft("shop", id, "ann", None), after=1)
    assert set(DRAFTS.of(machine.state).of_tenant("shop")) == {"a", "b"}


def test_a_draft_expires_thirty_days_after_its_last_change():
    machine = Machine()
    machine.do(put("left"), put("changed"))
    machine.do(put("changed", "r2"), ExpireDrafts("shop"), after=29 * DAY)
    assert len(DRAFTS.of(machine.state)) == 2
    machine.do(ExpireDrafts("shop"), after=DAY)
    assert list(DRAFTS.of(machine.state)) == [("shop", "changed")]


async def test_an_expired_draft_is_hidden_and_the_leader_deletes_it(tmp_path: Path):
    settings = Settings(limits=Limits(drafts=DraftLimits(keep_s=0.0)))
    async with running(tmp_path, {}, settings=settings, level=LEVEL) as rig:
        ask = engine_of(rig.engine).call_leader
        await ask(queries.PutDraftMutation("t", "ann", "a", "r1", None, ABOUT, b"\x01"))
        assert (await ask(queries.ListDrafts("t", "ann"))).drafts == []
        with pytest.raises(NotFound):
            await ask(queries.GetDraft("t", "ann", "a"))
        assert DRAFTS.of(rig.engine.state)
        await DraftExpiryService(rig.engine).expire_drafts()
        assert not DRAFTS.of(rig.engine.state)


def test_the_second_of_two_saves_from_one_version_in_one_log_entry_is_rejected():
    first, hers, his = chain(1), chain(2), chain(3)
    machine = Machine(first, hers, his)
    assert refusal(machine, c.RegisterWorkflow("w", first.hash, "", "", 0)) == ""
    saves = [c.RegisterWorkflow("w", plan.hash, "", "", 1) for plan in (hers, his, hers)]
    saved, refused, repeated = machine.do(*saves).answers
    assert (saved.version, refused.code, repeated) == (2, "conflict", saved)
    assert refusal(machine, c.RegisterWorkflow("w", his.hash, "", "", 0)) == "conflict"
    assert refusal(machine, c.RegisterWorkflow("w", his.hash, "", "")) == ""


@pytest.mark.parametrize(
    ("subject", "person"),
    [
        ("local:ann", "local:ann"),
        ("token:0123456789ab (console of ann@laptop)", "local:ann"),
        ("token:0123456789ab (ann (old))", "token:ann (old)"),
        ("token:0123456789ab (jwt:ann)", "token:jwt:ann"),
        ("jwt:ann (console of bob@laptop)", "jwt:ann (console of bob@laptop)"),
    ],
)
def test_a_person_stays_the_same_from_login_to_login(subject: str, person: str):
    assert person_of(subject) == person
