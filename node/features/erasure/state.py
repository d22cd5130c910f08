"""The commands of classes, holds, erasures and scrubs. Each decides by the state as it is when it is applied: what the
leader has seen before is only a proposal.

Those that remove keys write to more than one home: the rows, the erasure that counts them, the scrub that is wanted. So
no crash makes a receipt wrong; a state that is split has to count by slice.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar, Final

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.data_classes import DataClass
from node.coordinator.state.holds import Hold, has_keys
from node.coordinator.state.journal import operation_entry
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.erasure.obstacles import classes_over, kept_since, obstacles_of
from node.features.erasure.rows import (
    DONE,
    ERASURES,
    OPEN,
    SCRUBBING,
    SCRUBS,
    WITHDRAWN,
    Erasure,
    Left,
    is_scrubbed,
    keepers,
)
from node.tenants import name_of
from node.values.marked import joined
from workflow.messages import BUILT_IN_CLASSES, StepError

LEVEL: Final = 8

# ---- classes --------------------------------------------------------------------------------------------------


class PutClass(Command, frozen=True, tag=180):
    """Make a class, or change it."""

    feature_level = LEVEL
    tenant: str
    name: str
    row: DataClass

    def apply(self, at: Moment) -> None:
        names, most = class_names(at.state, self.tenant), at.state.limits.data.classes_max
        if self.name not in names and len(names) >= most:
            raise Refusal("conflict", f"there are {len(names)} classes (limit data.classes_max); delete one")
        at.state.classes[self.tenant, self.name] = self.row

    def told(self) -> Told:
        keep = "as the history" if self.row.keep_s is None else f"{self.row.keep_s:.0f} s"
        return Told(
            "putClass", self.name, f"kept {keep}" + (", needs a reason" if self.row.needs_reason else "")
        )


class DeleteClass(Command, frozen=True, tag=181):
    """Values that have it still are kept as long as the history."""

    feature_level = LEVEL
    tenant: str
    name: str

    def apply(self, at: Moment) -> None:
        if self.name in BUILT_IN_CLASSES:
            raise Refusal("conflict", f"the class {self.name} is built in: it can be changed, not deleted")
        if (self.tenant, self.name) not in at.state.classes:
            raise Refusal("not_found", f"there is no class {self.name!r}")
        if users := _workflows_with(at.state, self.tenant, self.name):
            named = ", ".join(users[:5]) + (" …" if len(users) > 5 else "")
            text = f"the class {self.name} is used by {named}; delete these workflows, or their marks, first"
            raise Refusal("conflict", text)
        del at.state.classes[self.tenant, self.name]

    def told(self) -> Told:
        return Told("deleteClass", self.name)


class ExpireRows(Own, frozen=True, tag=182):
    """Classes of these executions and kept values go if they have had their time; a row that has none left is forgotten
    with its history. `history_keep_s` is the leader's. The answer is how many have lost keys."""

    feature_level = LEVEL
    ids: list[bytes]
    history_keep_s: float

    def apply(self, at: Moment) -> int:
        count = sum([self._expire(at, id) for id in self.ids])
        if count:
            SCRUBS.of(at.state).want(at.now + at.state.limits.data.scrub_after_s)
        return count

    def _expire(self, at: Moment, id: bytes) -> bool:
        keys = at.state.key_rows
        row, ended = keys.get(id), kept_since(at.state, id)
        if row is None or ended is None:
            return False
        items, age_s = [item for _, item in keys.items(id)], at.now - ended
        names = joined(row.classes, *(item.parts for item in items))
        over = classes_over(at.state, row.tenant, names, age_s=age_s, history_keep_s=self.history_keep_s)
        if len(over) == len(names) and age_s >= self.history_keep_s:
            keys.forget(id)
        elif over:
            keys.expire(id, over, at.now)
        else:
            return False
        _drop_uploads(at, row.uploads)
        return any(map(has_keys, [row, *items]))


def class_names(state: State, tenant: str) -> tuple[str, ...]:
    """Sorted, with the built-in ones."""
    return joined(BUILT_IN_CLASSES, [name for owner, name in state.classes if owner == tenant])


def _workflows_with(state: State, tenant: str, name: str) -> list[str]:
    own = [
        (name_of(key), marks)
        for key, workflow in state.workflows.items()
        for version in workflow.versions
        if (marks := state.definitions[version.plan].plan.marks) is not None
    ]
    return sorted(
        {
            id
            for (owner, id), marks in [*own, *state.marks.items()]
            if owner == tenant and name in joined(*marks.inputs.values(), *marks.steps.values())
        }
    )


def _drop_uploads(at: Moment, names: Iterable[bytes]) -> None:
    """They have the values as they came, under no row. One that a live execution has too goes with that."""
    payloads = at.state.payloads
    unheld = [name for name in names if name not in at.state.holds.payloads.counts]
    payloads.drop(unheld, float("inf"))


# ---- holds ----------------------------------------------------------------------------------------------------


class PutHold(Command, frozen=True, tag=183):
    """Make a hold; of one that is there only the reason changes."""

    feature_level = LEVEL
    tenant: str
    name: str
    hold: Hold

    def apply(self, at: Moment) -> Hold:
        holds, new = at.state.holds, self.hold
        known, most = holds.get((self.tenant, self.name)), at.state.limits.data.holds_max
        if known is None:
            if len(holds) >= most and sum(owner == self.tenant for owner, _ in holds) >= most:
                raise Refusal("conflict", f"there are {most} holds (limit data.holds_max); release some")
            hold = replace(new, at=at.now)
        elif (known.subject, known.workflow, known.execution) == (new.subject, new.workflow, new.execution):
            hold = replace(known, why=new.why)
        else:
            raise Refusal(
                "conflict", f"the hold {self.name} is for something else; give this one another name"
            )
        holds.put((self.tenant, self.name), hold)
        return hold

    def told(self) -> Told:
        hold = self.hold
        what = f"workflow {hold.workflow}" if hold.workflow else f"execution {hold.execution}"
        return Told("putHold", self.name, "a subject" if hold.subject else what)


class ReleaseHold(Command, frozen=True, tag=184):
    """What has waited for it goes."""

    feature_level = LEVEL
    tenant: str
    name: str

    def apply(self, at: Moment) -> None:
        if (self.tenant, self.name) not in at.state.holds:
            raise Refusal("not_found", f"there is no hold {self.name!r}")
        at.state.holds.release((self.tenant, self.name))

    def told(self) -> Told:
        return Told("releaseHold", self.name)


class HoldPayloads(Own, frozen=True, tag=185):
    """Executions that had ended before the hold of `since` have these."""

    feature_level = LEVEL
    tenant: str
    name: str
    since: float
    hashes: list[bytes]
    is_last: bool

    def apply(self, at: Moment) -> None:
        holds, key = at.state.holds, (self.tenant, self.name)
        hold = holds.get(key)
        if hold is None or hold.at != self.since:
            raise Refusal("not_found", f"the hold {self.name} has ended")
        holds.payloads.add(key, [name for name in self.hashes if name in at.state.payloads.rows], at.now)
        if self.is_last:
            holds.put(key, replace(hold, knows_payloads=True))


# ---- erasures -------------------------------------------------------------------------------------------------


class AskErasure(Command, frozen=True, tag=186):
    """The answer is its number. A person has one open erasure: asked for again, it gains `is_now` and `takes_shared`.
    `number` is what the leader expects that to be, for the audit log; else it is refused, and asked anew."""

    feature_level = LEVEL
    tenant: str
    number: int
    subject: bytes
    why: str
    by: str
    key: str
    is_now: bool = False
    takes_shared: bool = False

    def apply(self, at: Moment) -> int:
        erasures, key = ERASURES.of(at.state), (self.tenant, self.number)
        if self.number != number_for(at.state, self.tenant, self.subject, self.key):
            raise Refusal("not_found", "another erasure was asked for at the same moment; ask again")
        erasure = erasures.get(key)
        if erasure is None:
            self._make_room(at.state)
            erasure = Erasure(self.subject, self.why, self.by, self.key, at.now, nodes=keepers(at.state))
        if erasure.status == OPEN:
            erasures[key] = replace(
                erasure,
                key=self.key,
                now_at=at.now if self.is_now else erasure.now_at,
                takes_shared=erasure.takes_shared or self.takes_shared,
            )
        return self.number

    def _make_room(self, state: State) -> None:
        erasures, limits = ERASURES.of(state), state.limits.data
        keys = [(self.tenant, number) for number in erasures.numbers(self.tenant)]
        ended = sorted((erasures[key].ended_at, key) for key in keys if key not in erasures.unfinished)
        if len(keys) - len(ended) >= limits.erasures_open_max:
            text = f"{len(keys) - len(ended)} erasures are not done (limit data.erasures_open_max)"
            raise Refusal("conflict", f"{text}; `thaiyyal-node data erasures list` says what they wait for")
        for _, key in ended[: max(len(ended) - limits.erasures_kept, 0)]:
            del erasures[key]

    def told(self) -> Told:
        how = [word for word, is_so in (("now", self.is_now), ("shared", self.takes_shared)) if is_so]
        return Told("eraseSubject", f"er-{self.number}", ", ".join(how))


def number_for(state: State, tenant: str, subject: bytes, key: str) -> int:
    """Of the erasure that this request repeats, else of the open one of this subject, else the next."""
    own = {number: each for (owner, number), each in ERASURES.of(state).items() if owner == tenant}
    found = [number for number, each in own.items() if each.key == key]
    found += [number for number, each in own.items() if each.status == OPEN and each.subject == subject]
    return found[0] if found else max(own, default=0) + 1


class _OfErasure(Command, frozen=True):
    feature_level: ClassVar[int] = LEVEL
    tenant: str
    number: int

    def _erasure(self, state: State, *statuses: str) -> Erasure:
        return ERASURES.of(state).in_status((self.tenant, self.number), *statuses)

    def _keep(self, state: State, erasure: Erasure) -> None:
        ERASURES.of(state)[self.tenant, self.number] = erasure


class WithdrawErasure(_OfErasure, frozen=True, tag=187):
    """It keeps its subject until what it has barred opens again."""

    def apply(self, at: Moment) -> None:
        erasure = self._erasure(at.state, OPEN, WITHDRAWN)
        if erasure.begun_at:
            text = f"er-{self.number} has begun, and what is erased does not come back; a hold keeps the rest"
            raise Refusal("conflict", text)
        self._keep(
            at.state, replace(erasure, status=WITHDRAWN, left=Left(), ended_at=erasure.ended_at or at.now)
        )

    def told(self) -> Told:
        return Told("withdrawErasure", f"er-{self.number}")


class EraseRows(_OfErasure, Own, frozen=True, tag=188):
    """Each of these goes with all that it feeds, if nothing is in the way; one that is held is barred. For an erasure
    that is withdrawn they open again."""

    ids: list[bytes]

    def apply(self, at: Moment) -> None:
        keys, erasure = at.state.key_rows, self._erasure(at.state, OPEN, WITHDRAWN)
        gone = erasure.gone
        for id in self.ids:
            found = obstacles_of(at.state, id)
            row = found.rows.get(id)
            if row is None or not has_keys(row):
                continue
            if erasure.status == WITHDRAWN or found.holds:
                keys.put(id, replace(row, is_barred=erasure.status == OPEN))
            elif found.let_erase(takes_shared=erasure.takes_shared):
                for each, fed in found.rows.items():
                    if has_keys(fed):
                        gone = gone.plus(each, fed, keys.owner(each) or fed)
                        keys.erase(each, at.now)
                        _drop_uploads(at, fed.uploads)
        if gone != erasure.gone:
            self._keep(at.state, replace(erasure, gone=gone, begun_at=erasure.begun_at or at.now))
            SCRUBS.of(at.state).want(at.now + at.state.limits.data.scrub_after_s)


class EndExecutions(_OfErasure, Own, frozen=True, tag=189):
    """It waits for these no longer. Each is named with the row for whose sake it ends."""

    executions: list[tuple[str, bytes]]

    def apply(self, t: Transition) -> None:
        erasure, ended_before = self._erasure(t.state, OPEN), len(t.fx.finished)
        reason = f"its data is erased (er-{self.number})"
        for id, row in self.executions:
            x, found = t.state.executions.get(id), obstacles_of(t.state, row)
            if x is None or t.state.holds.of_execution(x):
                continue
            if found.holds or (found.is_shared and not erasure.takes_shared):
                continue
            t.touch(x)
            x.journal.append(operation_entry(t.now, "execution_terminating", by=erasure.by, reason=reason))
            error = StepError("erased", f"terminated: {reason}", None, retryable=False)
            t.terminate(x, t.state.definitions[x.plan].program, error)
        if count := sum(each.execution.status == "terminated" for each in t.fx.finished[ended_before:]):
            begun_at = erasure.begun_at or t.now
            self._keep(t.state, replace(erasure, terminated=erasure.terminated + count, begun_at=begun_at))


class NoteLeft(_OfErasure, Own, frozen=True, tag=190):
    """What it waits for. With `now`, what has gone so far leaves the disks without the rest."""

    left: Left

    def apply(self, at: Moment) -> None:
        erasure, scrubs = self._erasure(at.state, OPEN), SCRUBS.of(at.state)
        self._keep(at.state, replace(erasure, left=self.left))
        if erasure.now_at and erasure.begun_at > scrubs.last.begun_at:
            scrubs.want(at.now)


class ForgetSubject(_OfErasure, Own, frozen=True, tag=191):
    """No row is left that has to be found. The digest goes before the scrub, which takes it off the disks too."""

    status: str  # that the leader has looked at the rows for

    def apply(self, at: Moment) -> None:
        state = at.state
        erasure = self._erasure(state, self.status)
        if erasure.status == OPEN:
            if state.key_rows.about(erasure.subject, limit=1):
                raise Refusal("conflict", f"er-{self.number} has rows left")
            scrub = SCRUBS.of(state).want(
                at.now + (0.0 if erasure.now_at else state.limits.data.scrub_after_s)
            )
            erasure = replace(
                erasure,
                status=SCRUBBING,
                nodes=joined(erasure.nodes, keepers(state)),
                begun_at=erasure.begun_at or at.now,
                erased_at=at.now,
                scrub=scrub,
            )
        self._keep(state, replace(erasure, subject=b"", left=Left()))


class FinishErasure(_OfErasure, frozen=True, tag=192):
    """All have confirmed its scrub."""

    receipt: str
    summary: str

    def apply(self, at: Moment) -> None:
        erasure = self._erasure(at.state, SCRUBBING)
        if not is_scrubbed(at.state, erasure.scrub):
            raise Refusal("conflict", f"er-{self.number} waits for its scrub")
        self._keep(at.state, replace(erasure, status=DONE, ended_at=at.now, receipt=self.receipt))

    def told(self) -> Told:
        return Told("finishErasure", f"er-{self.number}", self.summary, receipt=self.receipt)


# ---- scrubs ---------------------------------------------------------------------------------------------------


class BeginScrub(Command, frozen=True, tag=193):
    """The answer is its number."""

    feature_level = LEVEL

    def apply(self, at: Moment) -> int:
        return SCRUBS.of(at.state).begin(at.now, keepers(at.state))

    def told(self) -> Told:
        return Told("scrubDisks", "")


class ConfirmScrub(Own, frozen=True, tag=194):
    """This node has scrubbed its disk after that scrub had begun, or it has never had a key."""

    feature_level = LEVEL
    node: str
    number: int
    has_no_keys: bool = False

    def apply(self, at: Moment) -> None:
        SCRUBS.of(at.state).confirm(self.node, self.number, 0.0 if self.has_no_keys else at.now)
