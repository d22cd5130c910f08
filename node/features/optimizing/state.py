"""What changes the rows of suggestions (rows.py). A release that tries some begins and ends in one command with its
row, or is found ended by whoever leads: no leader has to remember anything."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run import judge, releasing
from node.coordinator.run.commands.releases import BeginRelease
from node.coordinator.run.commands.workflows import releasing_text
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.levels import OPTIMIZING_LEVEL
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import Release
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.coordinator.state.workflows import Mover, Workflow
from node.features.optimizing import life, rows
from node.features.optimizing.rows import Auto, Book, Books, Record, Result, Seen, Suggestion, Trying
from node.features.optimizing.suggestion import Found
from node.tenants import name_of
from thaiyyal.names import LIVE

BOOKS: Final = Table("suggestions", "id TEXT, row BLOB", Books, home="tenant", is_big=True)
RECORDS: Final = Table("suggestion_kinds", "tenant TEXT, row BLOB", Rows[str, Record], home="tenant")

_SETTLES: Final = {rows.KEPT: True, rows.BROKEN: False, rows.WORSE: False, rows.TURNED_BACK: False}
"""Outcomes that say whether a promise was kept."""


def book_of(state: State, key: str) -> Book:
    """An empty one where there is none."""
    return BOOKS.of(state).get(key) or Book()


def record_of(state: State, key: str) -> Record:
    """Of this workflow's tenant."""
    return RECORDS.of(state).get(name_of(key)[0]) or Record()


def release_of(workflow: Workflow, trying: Trying) -> Release | None:
    """That of the present round, while it is under way."""
    release = workflow.running
    return release if release is not None and release.number == trying.release else None


def open_one(state: State, key: str, number: int) -> Suggestion:
    """Raises Refusal, with what has become of it."""
    book, id, live = book_of(state, key), name_of(key)[1], _registered(state, key).current.version
    again = f"`thaiyyal-node optimize {id}` lists the open ones"
    if (found := book.suggestion(number)) is None:
        if not 0 < number <= book.numbered:
            raise Refusal("not_found", f"{id} has no suggestion {number}; {again}")
        ends = [each.result.outcome for each in book.outcomes if each.result.number == number]
        why = "a later look has found something else"
        if ends and ends[-1] != rows.STOPPED:
            why = ends[-1].replace("_", " ")
        raise Refusal("not_found", f"suggestion {number} of {id} is not open any more ({why}); {again}")
    if book.seen.version != live and number not in book.wanted:
        text = f"suggestion {number} is for version {book.seen.version} of {id}, and version {live} is live"
        raise Refusal("conflict", f"{text}; `thaiyyal-node optimize {id}` looks at that one")
    return found


def _registered(state: State, key: str) -> Workflow:
    workflow = state.workflows.get(key)
    if workflow is None:
        raise Refusal("not_found", f"no workflow {name_of(key)[1]!r} is registered")
    return workflow


def _listed(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))


class NoteLook(Own, frozen=True, tag=431):
    """The rules have looked. `unseen`: see `life.looked`."""

    feature_level = OPTIMIZING_LEVEL
    workflow: str
    seen: Seen
    found: list[Found]
    unseen: list[str]

    def apply(self, at: Moment) -> None:
        book = book_of(at.state, self.workflow)
        # What is tried is left as it is by a look, and so must not pass for a patch of another version.
        is_unsettled = book.trying is not None and book.seen.version != self.seen.version
        if is_unsettled or _registered(at.state, self.workflow).current.version != self.seen.version:
            raise Refusal("conflict", "another version has become live while the rules looked: look again")
        record = record_of(at.state, self.workflow)
        found = [each for each in self.found if not record.hides(each.kind, at.now)]
        book = life.looked(book, self.seen, found, self.unseen, at.now)
        BOOKS.of(at.state).put(self.workflow, book)


class _Call(Command, frozen=True):
    """Of a person. A repetition under its `key` changes nothing."""

    feature_level = OPTIMIZING_LEVEL
    workflow: str
    key: str

    def apply(self, at: Moment) -> None:
        book = book_of(at.state, self.workflow)
        if self.key not in book.keys:
            self.check(at.state)
            BOOKS.of(at.state).put(self.workflow, life.with_call(self.changed(book, at.now), self.key))

    def check(self, state: State) -> None:
        """Raises Refusal."""
        raise NotImplementedError

    def changed(self, book: Book, now: float) -> Book:
        """After `check`."""
        raise NotImplementedError

    @property
    def id(self) -> str:
        """Without its tenant."""
        return name_of(self.workflow)[1]


class Decline(_Call, frozen=True, tag=432):
    """It comes back when its evidence has doubled. One that waits to be tried does that no more."""

    number: int
    by: str
    reason: str

    def check(self, state: State) -> None:
        open_one(state, self.workflow, self.number)
        trying = book_of(state, self.workflow).trying
        if trying is not None and trying.release and self.number in trying.rounds[0]:
            text = f"suggestion {self.number} is being tried: `thaiyyal-node workflows rollback {self.id}` ends that"
            raise Refusal("conflict", text)

    def changed(self, book: Book, now: float) -> Book:
        if book.trying is not None:
            rounds = [tuple(n for n in each if n != self.number) for each in book.trying.rounds]
            left = tuple(filter(None, rounds))
            book = replace(book, trying=replace(book.trying, rounds=left) if left else None)
        return life.ended(book, Result(self.number, rows.DECLINED, self.reason), 0, self.by, now)

    def told(self) -> Told:
        return Told("declineSuggestion", self.id, str(self.number))


def in_git_text(workflow_id: str) -> str:
    """Why `auto` is not for a workflow that was applied from a folder."""
    return (
        f"{workflow_id} is applied from a folder, whose file would no longer be what runs: "
        f"`thaiyyal-node optimize show {workflow_id} NUMBER --patch` gives a change for a commit"
    )


class SetAuto(_Call, frozen=True, tag=433):
    """`auto` None: off. `why`: it has gone off by itself."""

    auto: Auto | None
    why: str = ""

    def check(self, state: State) -> None:
        if _registered(state, self.workflow).applied and self.auto is not None:
            raise Refusal("conflict", in_git_text(self.id))

    def changed(self, book: Book, now: float) -> Book:
        return replace(book, auto=self.auto, auto_ended=self.why)

    def told(self) -> Told:
        return Told("setSuggestionsAuto", self.id, "off" if self.auto is None else "on")


class Try(_Call, frozen=True, tag=434):
    """From here on whoever leads sees to it that they are tried."""

    trying: Trying

    def check(self, state: State) -> None:
        for number in sorted(self.trying.numbers):
            open_one(state, self.workflow, number)
        if (other := book_of(state, self.workflow).trying) is not None:
            text = f"{self.id} is trying {_listed(other.rounds[0])}: wait for the end, or "
            raise Refusal("conflict", text + ("roll it back" if other.release else "decline it"))
        workflow = state.workflows[self.workflow]
        if workflow.running is not None:
            raise Refusal("conflict", releasing_text(self.id, workflow.running))
        if LIVE not in workflow.pointers:
            raise Refusal("conflict", f"no version of {self.id} is live, to compare with: release one first")

    def changed(self, book: Book, now: float) -> Book:
        return replace(book, trying=replace(self.trying, since=now))

    def told(self) -> Told:
        return Told("trySuggestions", self.id, ", then ".join(map(_listed, self.trying.rounds)))


class BeginRound(BeginRelease, frozen=True, tag=435):
    """The release of the present round, whose version has these suggestions."""

    feature_level = OPTIMIZING_LEVEL
    numbers: tuple[int, ...]

    def check(self, workflow: Workflow) -> None:
        if workflow.running is not None:
            raise Refusal("conflict", releasing_text(self.id, workflow.running))
        super().check(workflow)

    def apply(self, at: Moment) -> Workflow:
        book = book_of(at.state, self.workflow)
        trying = book.trying
        if trying is None or trying.release or trying.rounds[0] != self.numbers:
            raise Refusal("conflict", f"{_listed(self.numbers)} of {self.id} does not wait to be tried")
        workflow = super().apply(at)
        assert workflow.release is not None, "it has steps"
        releasing.put(at.state, self.workflow, replace(workflow.release, has_promise=True))
        begun = replace(
            trying, since=at.now, release=workflow.release.number, old=self.seen_at, new=self.version
        )
        BOOKS.of(at.state)[self.workflow] = replace(book, trying=begun)
        return workflow

    def told(self) -> Told:
        """As any release."""
        return BeginRelease.told(self)


class Vouch(Own, frozen=True, tag=436):
    """The tables let a release leave this step. `proven`: where all starts follow."""

    feature_level = OPTIMIZING_LEVEL
    workflow: str
    release: int
    step: int
    proven: tuple[Result, ...]

    def apply(self, at: Moment) -> None:
        book = book_of(at.state, self.workflow)
        workflow = _registered(at.state, self.workflow)
        release = None if book.trying is None else release_of(workflow, book.trying)
        if book.trying is None or release is None or release.number != self.release:
            raise Refusal("conflict", "the release has ended")
        releasing.put(at.state, self.workflow, replace(release, vouched=max(release.vouched, self.step + 1)))
        if self.proven:
            BOOKS.of(at.state)[self.workflow] = replace(book, trying=replace(book.trying, proven=self.proven))


class EndRound(Command, frozen=True, tag=437):
    """Each suggestion of the present round has its outcome. `action`: how a release that is still under way ends; "":
    it has ended, or never began. `goes_on`: with those that wait. `alone`: nobody knows which of them is to blame."""

    feature_level = OPTIMIZING_LEVEL
    workflow: str
    release: int
    results: tuple[Result, ...]
    action: str
    by: str
    goes_on: bool
    alone: bool = False

    def apply(self, at: Moment) -> None:
        state, workflow = at.state, _registered(at.state, self.workflow)
        book = book_of(state, self.workflow)
        trying, numbers = book.trying, tuple(each.number for each in self.results)
        if trying is None or (trying.release, trying.rounds[0]) != (self.release, numbers):
            raise Refusal("conflict", "that round has ended")
        release = release_of(workflow, trying)
        if (release is not None) != bool(self.action):
            raise Refusal("conflict", "the release has moved meanwhile")
        if release is not None:
            blamed = [each for each in self.results if each.outcome != rows.STOPPED] or self.results
            why = f"suggestion {blamed[0].number}: {blamed[0].text}"[: life.TEXT_CHARS]
            releasing.end(at, self.workflow, release, self.action, Mover(reason=why), is_taken=False)
        for each, result in zip(map(book.suggestion, numbers), self.results, strict=True):
            if each is not None and result.outcome in _SETTLES:
                RECORDS.of(state)[name_of(self.workflow)[0]] = record_of(state, self.workflow).with_one(
                    each.found.kind, at.now, is_kept=_SETTLES[result.outcome]
                )
        if self.alone:
            marked = [replace(s, is_alone=True) if s.number in numbers else s for s in book.suggestions]
            book = replace(book, suggestions=tuple(marked))
        live = workflow.current.version
        book = life.settled(book, self.results, self.by, at.now, live=live, goes_on=self.goes_on)
        BOOKS.of(state).put(self.workflow, book)

    def told(self) -> Told:
        about = ", ".join([f"{each.number} {each.outcome}" for each in self.results])
        ending = {"": "", judge.GIVE_WAY: "; the release ends"}.get(
            self.action, "; the release is turned back"
        )
        return Told("judgeSuggestions", name_of(self.workflow)[1], about + ending)
