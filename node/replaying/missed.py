"""When a replay is over: what the execution has done, and the replay has not. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import pairwise

from node.coordinator.run.values import RECEIVED
from node.coordinator.state.program import Program
from node.coordinator.state.state import Execution
from node.replaying.editions import GONE
from node.replaying.findings import LATER, OF_THE_END
from node.replaying.outcomes import unlike
from node.replaying.past import Path, Place, Visit
from node.replaying.questions import asks
from node.replaying.scene import Scene
from node.replaying.tasks import signal_name
from node.replaying.verdicts import Kind
from workflow import codec
from workflow.messages import StepError
from workflow.values import Value


def tell_missed(
    scene: Scene, ended: Collection[Place], rounds: Collection[Path], read: Mapping[str, int]
) -> None:
    """`ended`: where branches have; of what lies behind these nothing is known. `rounds`: those that the replay had.
    `read`: how many signals of each name its steps have got."""
    program = scene.edition.program
    behind, around = _behind(program, [program.segment_of(scene.numbers[name]) for name, _ in ended])
    unread: dict[str, list[tuple[Place, Visit]]] = {}
    for place, visits in scene.past.visits.items():
        left = [each for each in visits if not each.is_met and _counts(each)]
        if not left:
            continue
        step = scene.numbers.get(place[0])
        segment = None if step is None else program.segment_of(step)
        is_unknown = segment is not None and (
            segment in behind or (place[1] not in rounds and _is_inside(program, segment, around))
        )
        if not is_unknown:
            _tell_left(scene, place, visits, left[0])
        if not is_unknown or place in scene.unasked:
            for name, visit in signals_read(visits):
                if not visit.is_met:
                    unread.setdefault(name, []).append((place, visit))
    for name, places in unread.items():
        count = sum(
            [each == name for visits in scene.past.visits.values() for each, _ in signals_read(visits)]
        )
        for place, visit in places[: max(count - read.get(name, 0), 0)]:
            _tell(scene, "signal_unread", place, visit, f"nobody waits for the signal {name} any more")


def signals_read(visits: list[Visit]) -> list[tuple[str, Visit]]:
    """By one step in one round, with their names."""
    found = []
    for before, visit in pairwise(visits):
        wait, resume = before.report.result.wait, visit.report.task.resume
        if before.kind == "waits" and wait is not None and wait.name and (resume or b"").startswith(RECEIVED):
            found.append((signal_name(visit.report.pairing, wait.name), visit))
    return found


def _counts(visit: Visit) -> bool:
    if visit.kind == "unknown":
        return visit.is_fated and visit.report.fate in ("failed", "lost")
    return visit.kind != "skipped"


def _tell_left(scene: Scene, place: Place, visits: list[Visit], first: Visit) -> None:
    old = first.report.pairing.old
    has_run = any(each.is_met and each.kind != "skipped" for each in visits)
    text = "is gone" if place[0] not in scene.numbers else "would not run"
    if not asks(old, old.steps[first.step]):
        if not has_run:
            _tell(scene, "other_result", place, first, text)
    elif not has_run:
        _tell(scene, "asks_no_more", place, first, text)
    elif scene.numbers[place[0]] in scene.edition.asking:
        waited = first.report.task.resume is not None
        _tell(
            scene,
            "asks_no_more",
            place,
            first,
            "would not get its answer" if waited else "would not be tried again",
        )


def _tell(scene: Scene, kind: Kind, place: Place, visit: Visit, text: str) -> None:
    report = visit.report
    step = report.pairing.old.steps[visit.step]
    at = scene.numbers.get(place[0])
    id = place[0].removeprefix(GONE) if at is None else scene.edition.plan.steps[at].id
    position = report.turn, visit.step
    scene.tell(kind, (id, step.effect), place[1], position, text=text, seq=report.seq)


def _behind(program: Program, segments: list[int]) -> tuple[set[int], set[int]]:
    """(segments that wait for one of these, the bodies that these lie in)."""
    behind, around, ahead = set(segments), set(), list(segments)
    for segment in segments:
        while scope := program.scope_of[segment]:
            segment = program.loop_of[scope]
            around.add(scope)
            behind.add(segment)
            ahead += [edge.target for edge in program.edges_out[segment]]
    seen: set[int] = set()
    while ahead:
        segment = ahead.pop()
        if segment not in seen:
            seen.add(segment)
            body = program.segments[segment].body
            ahead += [edge.target for edge in program.edges_out[segment]]
            ahead += program.bodies[body].segments if body is not None else ()
    return behind | seen, around


def _is_inside(program: Program, segment: int, bodies: Collection[int]) -> bool:
    while scope := program.scope_of[segment]:
        if scope in bodies:
            return True
        segment = program.loop_of[scope]
    return False


def tell_end(scene: Scene, x: Execution, *, is_explained: bool) -> None:
    """Of one whose branches have all gone on. `is_explained`: differences of its steps have been told."""
    record, program = scene.record, scene.edition.program
    if not record.status and not x.status:
        return
    if is_explained and x.status == record.status:
        return
    opener, old = scene.trying.opener, scene.pairing.program
    was = _end(record.status, opener.error(record.error), opener.value(old.final_output(record.outputs)))
    found = unlike(was, _end(x.status, x.error, program.final_output(x.outputs)), scene.pairing.renamed)
    if found:
        last = [at for at in program.terminals if at in x.outputs] or [len(scene.names) - 1]
        step = scene.edition.numbers.get((x.error and x.error.node) or "", last[0])
        position = scene.position if x.error is not None and x.error.node is None else (LATER, 0)
        named = step if step >= 0 else ("", "pure")
        scene.tell("other_result", named, (), position, differing=found, text=OF_THE_END)


def _end(status: str, error: StepError | None, output: bytes | None) -> Value:
    ended: dict[str, Value] = {"status": status or "running"}
    if error is not None:
        ended["error"] = {"code": error.code, "step": error.node}
    if status == "completed":
        ended["final_output"] = output and codec.decode(output)
    return ended
