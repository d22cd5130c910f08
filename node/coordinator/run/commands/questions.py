"""What people say about an open question, short of answering it."""

from __future__ import annotations

from typing import Final

from node.coordinator.run.asking import asked_of, talk_max, tell
from node.coordinator.run.counting import deciders_of, objection
from node.coordinator.run.decisions import Place
from node.coordinator.run.operations import is_repetition, remember
from node.coordinator.run.transition import Transition
from node.coordinator.run.votes import votes_of
from node.coordinator.state.asked import ASKED_BACK, HANDED_ON, REPLIED, Talk
from node.coordinator.state.commands import Command, Told
from node.coordinator.state.effects import Answer, Refused
from node.coordinator.state.state import Stage, scope_at

_OPERATIONS: Final = {HANDED_ON: "handOnQuestion", ASKED_BACK: "askBack", REPLIED: "replyToQuestion"}


class Say(Command, frozen=True, tag=39):
    """Hand a question on, ask whoever has started its execution, or reply to that. The leader has judged who may; what
    another command may have changed since is looked at again. `key`: a repetition under it changes nothing."""

    feature_level = 6
    id: str
    step: str
    place: Place
    kind: str
    by: str
    to: str  # whom it is handed on to
    text: bytes | None
    key: str

    def apply(self, t: Transition) -> Answer:
        x = t.state.executions.get(self.id)
        if x is not None and is_repetition(x, self.key):
            return None
        closed = Refused("conflict", f"the question of step {self.step} is not open any more")
        if x is None:
            return closed
        program = t.state.definitions[x.plan].program
        segment, path, number = self.place
        scope = scope_at(x, program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        if scope is None or attempt is None or attempt.number != number or attempt.stage != Stage.SIGNAL:
            return closed
        asked, deciders = asked_of(scope, attempt), deciders_of(program, attempt)
        if self.kind == REPLIED:
            if asked.asked_back is None:
                return Refused("conflict", f"nothing about step {self.step} waits for a reply")
            to = [asked.asked_back.by]
        else:
            problem = objection(x, deciders, self.by, attempt) if deciders is not None else None
            if problem is not None:
                return Refused("conflict", problem.text)
            has_several = deciders is not None and deciders.needed > 1
            if (
                has_several
                and self.kind == HANDED_ON
                and (why := votes_of(attempt).why_not_to(self.by, self.to))
            ):
                return Refused("conflict", f"it cannot be handed on: {self.to} {why}")
            if sum(bool(talk.by) for talk in asked.talk) >= talk_max:  # the last reply still fits
                text = (
                    f"it was handed on, asked back or replied to {talk_max} times (limit talk_max): answer it"
                )
                return Refused("conflict", text)
            to = [self.to] if self.kind == HANDED_ON else list(x.started_by or ())
        t.touch(x, self)
        remember(x, self.key)
        tell(t, x, program, scope, attempt, Talk(self.kind, t.now, self.by, ", ".join(to), self.text), to)
        return None

    def told(self) -> Told:
        return Told(
            _OPERATIONS.get(self.kind, _OPERATIONS[REPLIED]),
            self.id,
            f"step {self.step}" + (f" to {self.to}" if self.to else ""),
        )
