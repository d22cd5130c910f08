"""What has come to an execution from outside, done again to its replay: signals, operators, slots, ends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from node.coordinator.replay.timeline import Turn
from node.coordinator.run import breakpoints, limits, operators
from node.coordinator.run import commands as c
from node.coordinator.run import moves as m
from node.coordinator.run.commands.breakpoints import Continue
from node.coordinator.run.commands.questions import Say
from node.coordinator.run.revival import revive
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Refused
from node.coordinator.state.journal import Kind, operation_of
from node.coordinator.state.state import (
    Execution,
    Gate,
    Stage,
    decode_execution,
    encode_execution,
    times_migrated,
)
from node.replaying import starting
from node.replaying.past import Place
from node.replaying.rule import Done
from node.replaying.tasks import signal_name

if TYPE_CHECKING:
    from node.replaying.course import Course


def take_up(course: Course, number: int) -> bool:
    """A turn that is no report. False: the replay is not there yet; it is asked again after each thing that it does."""
    turn = course.scene.past.timeline.turns[number]
    move = turn.move
    what: Any = move.command if isinstance(move, m.Commanded) else move
    if isinstance(what, m.Image):
        return _image(course, number, turn)
    if isinstance(what, m.RulesChanged):
        course.do(Done(lambda t: starting.follow(t, what.rules)))
    if course.x.status:
        return isinstance(what, m.Before | m.RulesChanged) or not _may_be_retried(course.x)
    anchors = course.scene.past.pairing_of(turn).anchors
    if isinstance(what, c.Cancel | c.Terminate | c.Pause | c.Resume):
        course.do(what)
    elif isinstance(what, c.TimerFired):
        _timer(course, what, anchors)
    elif isinstance(what, c.Signal):
        return _signal(course, number, what)
    elif isinstance(what, Say):
        return _say(course, what, (anchors[what.place[0]], what.place[1]))
    elif number in course.scene.past.passed_over:
        _give_time(course, course.scene.past.timeline.after(number))
    elif isinstance(what, c.SkipStep):
        return _skip(course, what, (course.scene.past.pairing_of(turn).names[what.step], what.path))
    elif isinstance(what, c.RedriveLetters | c.PurgeLetters | c.ResolveLetter):
        return _letter(course, what)
    elif isinstance(what, m.Granted):
        return False not in [let_go(course, (anchors[at], path), Stage.QUEUED) for at, path in what.steps]
    elif isinstance(what, m.LetIn | m.Released):
        stage = Stage.SLOT if isinstance(what, m.LetIn) else Stage.BREAKER
        return let_go(course, (anchors[what.segment], what.path), stage)
    elif isinstance(what, m.TurnedAway):
        found = course.find((anchors[what.segment], what.path), Stage.SLOT, Stage.RATE)
        if found is not None:
            course.do(Done(lambda t: limits.turn_away(t, *found, what.why)))
        return found is not None
    elif isinstance(what, Continue | m.LetGo):
        _go_on(course, what, anchors)
    elif isinstance(what, m.ChildEnded):
        return course.end_child((anchors[what.segment], what.path), what.outcome)
    return True


def _may_be_retried(x: Execution) -> bool:
    return x.status == "failed" or (x.status == "cancelled" and x.parent is not None)


def let_go(course: Course, place: Place, stage: Stage) -> bool:
    """A step that waits for a slot, a grant, or a breaker."""
    found = course.find(place, stage)
    if found is None:
        return False
    x, _, scope, attempt = found
    if stage == Stage.QUEUED:
        course.do(c.Grant([(x.id, attempt.segment, scope.path, attempt.number)]))
    else:
        go = limits.give_slot if stage == Stage.SLOT else operators.release
        course.do(Done(lambda t: go(t, *found)))
    return True


def _timer(course: Course, fired: c.TimerFired, anchors: list[str]) -> None:
    """The rule itself passes over one that is not due."""
    if fired.segment < 0:
        course.do(fired)
    elif (found := course.find((anchors[fired.segment], fired.path))) is not None:
        attempt = found[3]
        if not (attempt.wall and course.has_own_timer(attempt.segment, fired.path)):
            course.do(replace(fired, segment=attempt.segment, attempt=attempt.number))


def _give_time(course: Course, then: Execution) -> None:
    """The time limit has stood still while a step was held at a breakpoint."""
    if 0 < course.x.deadline < then.deadline:
        course.do(Done(lambda t: starting.limit_as_then(t, course.x, then)))


def _go_on(course: Course, what: Continue | m.LetGo, anchors: list[str]) -> None:
    """A replay has no holds but those that it has begun with, behind a migration."""
    if isinstance(what, Continue):
        course.do(replace(what, input=course.scene.trying.opener.value(what.input)))
    elif (found := course.find((anchors[what.segment], what.path), Stage.BREAKPOINT)) is not None:
        course.do(Done(lambda t: breakpoints.let_go(t, *found, replace(what, taken=None))))


def _signal(course: Course, number: int, signal: c.Signal) -> bool:
    scene, to = course.scene, None
    pairing = scene.past.pairing_of(scene.past.timeline.turns[number])
    if signal.to is not None:
        place = pairing.anchors[signal.to[0]], signal.to[1]
        found, ahead = course.find(place), scene.past.peek(place)
        if found is not None and found[3].stage == Stage.SIGNAL:
            to = found[3].segment, place[1], found[3].number
        elif ahead is not None and (ahead.report.turn < number or place in course.ended):
            return False  # it is for that round alone
    payload, name = scene.trying.opener.value(signal.payload), signal_name(pairing, signal.name)
    again = replace(
        signal, name=name, payload=payload, to=to, segments=None, migrations=times_migrated(course.x)
    )
    course.do(again)
    return True


def _say(course: Course, said: Say, place: Place) -> bool:
    found = course.find(place, Stage.SIGNAL)
    if found is not None:
        text = course.scene.trying.opener.value(said.text)
        course.do(replace(said, place=(found[3].segment, place[1], found[3].number), text=text))
    return found is not None


def _skip(course: Course, skip: c.SkipStep, place: Place) -> bool:
    scene = course.scene
    if course.find(place) is None:
        return place[0] not in scene.numbers
    value, migrations = scene.trying.opener.value(skip.value), times_migrated(course.x)
    _operate(course, place, replace(skip, step=scene.numbers[place[0]], value=value, migrations=migrations))
    return True


def _letter(course: Course, decided: c.RedriveLetters | c.PurgeLetters | c.ResolveLetter) -> bool:
    opened = course.scene.trying.opener.value
    was = decided.number if isinstance(decided, c.ResolveLetter) else decided.numbers[0]
    place = course.scene.past.letters.get(was)
    found = course.find(place, Stage.DEAD) if place is not None else None
    if place is None or found is None:
        return place is None
    number = found[3].dead
    if isinstance(decided, c.ResolveLetter):
        _operate(course, place, c.ResolveLetter(number, opened(decided.value)))
    elif isinstance(decided, c.RedriveLetters):
        _operate(course, place, c.RedriveLetters([number], opened(decided.edited)))
    else:
        _operate(course, place, c.PurgeLetters([number]))
    return True


def _operate(course: Course, place: Place, command: Command) -> None:
    answer = course.do(command)
    if isinstance(answer, Refused):
        course.end_branch(place, f"what an operator has done could not be done: {answer.message}")
    else:
        course.ended.pop(place, None)


def _image(course: Course, number: int, turn: Turn) -> bool:
    """What was done without a move is told by the entries that it has made."""
    scene, timeline = course.scene, course.scene.past.timeline
    entries = timeline.record.journal[timeline.turns[number - 1].entries : turn.entries]
    done = {
        about["event"]: about for about in map(operation_of, [e for e in entries if e.kind == Kind.OPERATION])
    }
    then, x = timeline.after(number), course.x
    if "execution_retried" in done:
        parent = done["execution_retried"].get("parent")
        if parent is not None and _may_be_retried(x):
            course.ended.clear()
            course.do(Done(lambda t: _continue_as_child(t, x, parent)))
        elif x.status == "failed":
            _retry(course, then, done, scene.past.pairing_of(turn).names, turn)
        _admit_retried(course, then)
        return bool(x.status)
    if x.status:
        return True
    _admit_retried(course, then)
    if not course.has_begun and starting.has_opened(then):
        course.has_begun = True
        course.do(Done(lambda t: starting.let_in(t, scene, x, then)))
    elif (status := then.ending or then.status) and not x.ending and status != "completed":
        course.do(
            Done(lambda t: _end(t, course, then, status, [e for e in entries if e.kind == Kind.CANCELLING]))
        )
    elif then.status == "terminated":
        course.do(Done(lambda t: _end(t, course, then, "terminated", [])))
    return True


def _retry(course: Course, then: Execution, done: dict[str, Any], names: list[str], turn: Turn) -> None:
    scene, asked, step, value = course.scene, done["execution_retried"], -1, b""
    if "step_skipped" in done:
        was = turn.base.definition.plan.step_ids.index(done["step_skipped"]["step"])
        step, value = scene.numbers.get(names[was], -1), scene.trying.opener.value(then.outputs[was])
    by, reason, claimed_by = (asked.get(name, "") for name in ("by", "reason", "claimed_by"))
    key = f"retry {asked.get('generation')}"
    course.ended.clear()
    course.do(c.Revive(course.x.id, encode_execution(course.x), by, reason, key, step, value, claimed_by))


def _continue_as_child(t: Transition, ended: Execution, parent_id: str) -> None:
    x, definition = decode_execution(encode_execution(ended)), t.state.definitions[ended.plan]
    revive(t, x, definition, {"parent": parent_id})
    t.begin_again(x, definition.program)


def _admit_retried(course: Course, then: Execution) -> None:
    """Give a retried execution that waits for its limits the time limit that it had, and admit it if `then` was."""
    x = course.x

    def admit(t: Transition) -> None:
        starting.limit_as_then(t, x, then)
        if then.attempts or then.status == "completed":
            t.leave_gate(x)
            t.reopen(x, course.scene.edition.program, x)

    if x.gate != Gate.OPEN:
        course.do(Done(admit))


def _end(t: Transition, course: Course, then: Execution, status: str, entries: list[Any]) -> None:
    """By its parent, by who has taken its slot, by an erasure."""
    x, program = course.x, course.scene.edition.program
    error = course.scene.trying.opener.error(then.error)
    t.touch(x)
    x.journal += entries
    if status == "terminated" and error is not None:
        t.terminate(x, program, error)
    else:
        t.end(x, program, status, error)
