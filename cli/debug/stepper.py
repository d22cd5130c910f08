"""Where one is in an execution, and what an order asks a node or a bundle from there.

An order that fails, or is broken off, leaves one where one was.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from cli.debug import places, wording
from cli.debug.orders import Ask, CannotDo, Goto, Into, Move, Named, Show
from cli.debug.places import Place
from cli.debug.recorded import Recorded
from thaiyyal.client import Event
from thaiyyal.moments import Moment, Where


class Reply(NamedTuple):
    """For people, and for programs."""

    lines: list[str]
    document: Mapping[str, Any]


class Stepper:
    """Owns the place, the way back out of rounds and children, and the histories that it has read."""

    def __init__(self, place: Place, moment: Moment) -> None:
        self.place = replace(place, execution=moment.execution.id, at=moment.at)
        self.moment = moment
        self.width: int | None = None
        self._began_in = moment.execution.id
        self._ways_out: list[Place] = []
        self._histories: dict[str, list[Event]] = {}

    @property
    def prompt(self) -> str:
        """`31> `; within a round or another execution it says which."""
        execution, within = self.moment.execution, self.place.within
        words = [execution.workflow_id or execution.id[-6:]] if execution.id != self._began_in else []
        words += [] if within is None else [wording.named(within.step, within.path)]
        return wording.escaped(" ".join([*words, f"{self.moment.at}> "]))

    @property
    def steps(self) -> list[str]:
        """Those that are known without asking."""
        told = places.steps_in(self._histories.get(self.place.execution, ()))
        return [step.id for step in self.moment.execution.steps or ()] + told

    async def heading(self, recorded: Recorded) -> list[str]:
        """Of the execution as it is by now."""
        return wording.heading(await recorded.get(self.place.execution), self.moment)

    async def follow(self, recorded: Recorded, order: Move | Goto | Into | Show | Ask) -> Reply:
        """Raises CannotDo, and ClientError."""
        match order:
            case Move(by):
                return await self._move(recorded, by)
            case Goto(target):
                return await self._goto(recorded, target)
            case Into(target):
                return await self._into(recorded, target)
            case Show(target):
                return await self._show(recorded, target)
            case Ask("first", expression):
                return await self._first(recorded, expression)
            case Ask("origin", expression):
                origin = await recorded.origin(self.place.execution, expression, **self._where())
                return Reply(wording.origin_lines(origin, self.width), origin.raw)
        found = await recorded.evaluate(self.place.execution, order.expression, **self._where())
        whole = order.what == "print"
        return Reply(
            wording.value_lines(found.value) if whole else [wording.short(found.value, self.width)], found.raw
        )

    async def out(self, recorded: Recorded) -> Reply:
        """Back to where `into` was said; without that, to the loop or the execution around."""
        if self._ways_out:
            return await self._arrive(recorded, self._ways_out[-1], self._ways_out[:-1])
        if self.moment.path:
            events = await self._events(recorded)
            round = places.loop_around(events, self.moment.path, self.moment.at)
            if (end := places.end_of_loop(events, round)) is not None:
                return await self._arrive(recorded, Place(self.place.execution, end.seq), [])
            return await self._arrive(
                recorded, Place(self.place.execution, self.moment.at, round.path[:-1]), []
            )
        parent = self.moment.execution.parent
        if parent is None:
            raise CannotDo("this is in no round of a loop, and in no child execution")
        starter = places.starter_of(await self._history(recorded, parent), self.place.execution)
        return await self._arrive(recorded, Place(parent, None if starter is None else starter.seq), [])

    async def _move(self, recorded: Recorded, by: int) -> Reply:
        here, at = self.place, self.moment.at
        if here.within is not None:
            to = places.moved_within(await self._events(recorded), here.within, at, by)
            return await self._arrive(recorded, Place(here.execution, to, within=here.within), self._ways_out)
        reach = self.moment if at + by <= self.moment.last_event else await recorded.at(here.execution)
        to = max(1, min(at + by, reach.last_event))
        if to != at:
            return await self._go(recorded, Place(here.execution, to))
        if by < 0:
            raise CannotDo("this is the first event")
        if reach.last_event < reach.events:
            raise CannotDo(wording.reach_text(reach.last_event, reach.exact_until))
        raise CannotDo(f"this is the last event{'' if reach.execution.is_terminal else ' so far'}")

    async def _goto(self, recorded: Recorded, target: int | Named | None) -> Reply:
        if not isinstance(target, Named):
            if target == 0:
                raise CannotDo("events count from 1")
            return await self._go(recorded, Place(self.place.execution, target))
        events = await self._events(recorded)
        step = places.meant(events, target, self.moment.path)
        if own := places.events_of(events, step):
            return await self._go(recorded, Place(self.place.execution, own[-1].seq))
        summed = places.summing_up(events, step.step)
        assert summed is not None
        return await self._go(
            recorded, Place(self.place.execution, places.summed_at(events, summed), step.path, step.step)
        )

    async def _into(self, recorded: Recorded, target: int | Named | None) -> Reply:
        events, event, at = await self._events(recorded), self.moment.event, self.moment.at
        step = Named(self.place.step or event.step or "", self.moment.path)
        if isinstance(target, int):
            if places.is_loop(events, step):
                return await self._into_round(recorded, events, Named(step.step, (*step.path, target)))
            if not step.path:
                raise CannotDo(f"there is no loop at this event: name it, as in `into STEP[{target}]`")
            return await self._into_round(
                recorded, events, places.loop_around(events, (*step.path[:-1], target), at)
            )
        if target is not None:
            if target.path and places.is_loop(events, Named(target.step, target.path[:-1])):
                return await self._into_round(recorded, events, target)
            step = places.meant(events, target, self.moment.path)
        child = places.child_of(events, step, at) or self._child_here(step)
        if child is not None:
            return await self._arrive(recorded, Place(child), [*self._ways_out, self.place])
        if places.is_loop(events, step):
            return await self._into_round(recorded, events, Named(step.step, (*step.path, 0)))
        own = places.events_of(events, step)
        if step.path and own:
            round = places.loop_around(events, step.path, own[0].seq)
            if round != self.place.within:
                inside = Place(self.place.execution, at if target is None else own[0].seq, within=round)
                return await self._arrive(recorded, inside, [*self._ways_out, self.place])
        what = wording.named(step.step, step.path) or "this event"
        raise CannotDo(f"{what} is no loop and has started no execution: `into STEP` names one")

    def _child_here(self, step: Named) -> str | None:
        """Also where the history only sums its loop up."""
        steps = self.moment.execution.steps or ()
        return next((each.child for each in steps if Named(each.id, each.path) == step), None)

    async def _into_round(self, recorded: Recorded, events: Sequence[Event], round: Named) -> Reply:
        if own := places.events_within(events, round):
            inside = Place(self.place.execution, own[0].seq, within=round)
        elif progress := places.last_progress(events, round):  # the node knows whether there is such a round
            inside = Place(self.place.execution, places.summed_at(events, progress), round.path)
        else:
            raise CannotDo(f"the loop {round.step} has begun no round {wording.named('', round.path)}")
        within = self.place.within
        if (
            within is not None
            and round.path[: len(within.path)] != within.path
            and len(round.path) == len(within.path)
        ):
            return await self._arrive(recorded, inside, self._ways_out)  # beside the present round, not in it
        return await self._arrive(recorded, inside, [*self._ways_out, self.place])

    async def _show(self, recorded: Recorded, target: Named | None) -> Reply:
        if target is None:
            return Reply(wording.moment_lines(self.moment, self.width), self.moment.raw)
        if (literal := wording.named(target.step, target.path)) in self.steps:
            target = Named(literal)  # its id has brackets
        path = target.path or self.place.path or None
        moment = await recorded.at(self.place.execution, self.moment.at, path=path, step=target.step)
        if moment.step_values is None:
            raise CannotDo(f"{wording.named(target.step, target.path)} has not begun at this event")
        return Reply(wording.step_lines(moment.step_values, self.width), moment.raw["step_values"])

    async def _first(self, recorded: Recorded, expression: str) -> Reply:
        execution, within = self.place.execution, self.place.within
        where: Where = {"path": self.place.path or None}
        if within is not None:
            where = {
                "path": within.path,
                "at": places.events_within(await self._events(recorded), within)[0].seq,
            }
        found = await recorded.evaluate(execution, expression, first=True, **where)
        if found.at is None:
            last, problem = found.raw.get("last_event", self.moment.last_event), found.raw.get("problem")
            place = "" if where["path"] is None else f" in round {wording.named('', where['path'])}"
            said = f"it holds{place} at no event up to {last}" + (f": {problem}" if problem else "")
            raise CannotDo("; ".join([said, *wording.masked_lines(found.raw)]))
        is_own = found.event is not None and found.event.path == found.path
        reply = await self._go(recorded, Place(execution, found.at, None if is_own else found.path))
        masked = {"masked": found.raw["masked"]} if "masked" in found.raw else {}
        return Reply(reply.lines, {**reply.document, **masked})

    async def _go(self, recorded: Recorded, place: Place) -> Reply:
        """Within this execution. Rounds that do not have the event are left."""
        here, ways_out = self.place, list(self._ways_out)
        while ways_out and ways_out[-1].execution == place.execution:
            if here.within is not None:
                own = places.events_within(await self._events(recorded), here.within)
                if any(event.seq == place.at for event in own):
                    return await self._arrive(recorded, replace(place, within=here.within), ways_out)
            here = ways_out.pop()
        return await self._arrive(recorded, place, ways_out)

    async def _arrive(self, recorded: Recorded, place: Place, ways_out: list[Place]) -> Reply:
        seq = place.at
        moment = await recorded.at(
            place.execution, "last" if seq is None else seq, path=place.path, step=place.step
        )
        lines = wording.event_lines(moment, self.width)
        if place.execution != self.place.execution:
            now = await recorded.get(place.execution)
            first, *others = wording.heading(now, moment)
            lines[:0] = [f"{first} · {now.id}", *others]
        self.place, self.moment, self._ways_out = replace(place, at=moment.at), moment, ways_out
        return Reply(lines, moment.raw)

    def _where(self) -> Where:
        return {"at": self.moment.at, "path": self.place.path, "step": self.place.step}

    async def _events(self, recorded: Recorded) -> list[Event]:
        """Of this execution, as far as they can be shown."""
        events = await self._history(recorded, self.place.execution)
        is_whole = self.moment.last_event == self.moment.events
        return events if is_whole else events[: self.moment.last_event]

    async def _history(self, recorded: Recorded, execution: str) -> list[Event]:
        """Any execution may have gone on: a failed one by a retry."""
        events = self._histories.setdefault(execution, [])
        events += await recorded.history(execution, after=len(events))
        return events
