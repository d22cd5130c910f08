"""A state machine, or a branch of one: each state as its steps, and the ways between them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from workflow.importing import jumps
from workflow.importing.building import Flow
from workflow.importing.jumps import State, Way
from workflow.importing.report import NOT_CARRIED_OVER, NotImportable, Tree
from workflow.importing.states import failures, fans, fields
from workflow.importing.states.chain import GIVEN, Chain, Formula, literal
from workflow.importing.states.choices import choice
from workflow.importing.states.fields import field, invalid, named
from workflow.importing.states.tasks import task
from workflow.importing.states.values import Values, context_of
from workflow.level2.plan import LOOP_DEPTH_MAX


@dataclass(frozen=True)
class Machine:
    """`depth`: how many loops are around its states. `is_watched`: a state around them has Retry or Catch."""

    flow: Flow
    is_jsonata: bool
    has_variables: bool
    depth: int = 0
    is_watched: bool = False

    def add(self, where: str, tree: Tree, first: Way, end_wish: str) -> str:
        """Adds the states of `tree` behind `first`; the step that gives their output. Raises NotImportable."""
        start, states, nexts = _graph(where, tree)
        in_loops = {name for loop in jumps.loops_of(start, nexts) for name in loop.states}
        entries = {name: self.flow.new_id(name) for name in nexts}
        built: dict[str, State] = {}
        failing: list[str] = []
        for name, entry in entries.items():
            inside = replace(self, depth=self.depth + (name in in_loops or bool(states[name].get("Retry"))))
            inside._check_depth(name)
            built |= inside._state(name, states[name], entry, entries)
            if states[name]["Type"] == "Fail":
                failing.append(next(reversed(self.flow.steps)))
        wired = jumps.wire(self.flow, replace(first, to=entries[start]), built, depth=self.depth)
        end = self.flow.step(
            end_wish, "expression", {"expression": "input.data" if self.has_variables else "input"}
        )
        for way in wired.ends:
            step, port = jumps.handed_on(self.flow, way)
            self.flow.edge(step, end, port)
        if not wired.ends:  # it always fails, and a step without an edge would run at once
            self.flow.edge(failing[0], end)
        return end

    def _check_depth(self, name: str) -> None:
        if self.depth > LOOP_DEPTH_MAX:
            raise NotImportable(
                f"{named(name)} would be in more than {LOOP_DEPTH_MAX} loops (each Map, Retry, caught Parallel and "
                "jump back is one): move the inner states into a state machine of their own"
            )

    def _state(self, name: str, state: Tree, entry: str, entries: Mapping[str, str]) -> dict[str, State]:
        """By their first steps: the state, and with Retry the attempt, to which it jumps back."""
        where = named(name)
        is_jsonata = fields.is_jsonata(where, state, otherwise=self.is_jsonata)
        unknown = sorted(state.keys() - fields.FIELDS[state["Type"]])
        original, state = state, {key: value for key, value in state.items() if key not in unknown}
        fields.check_language(where, state, is_jsonata=is_jsonata)
        built: dict[str, State] = {}
        given, retries = GIVEN, "0"
        if retriers := fields.objects(where, state, "Retry"):
            counted = {"expression": f"{{given: input, tries: {[0] * len(retriers)}}}"}
            self.flow.put(entry, "expression", counted, label=name[:200])
            attempt = self.flow.new_id(f"{entry[:40]}_attempt")
            built[entry] = State(entry, [Way(entry, attempt)])
            entry, given, retries = attempt, failures.TRIED, f"sum({failures.TRIES})"
        chain = Chain(self.flow, entry, name, state, fields.without_credentials(original))
        values = Values(
            chain,
            is_jsonata,
            self.is_watched or bool(retriers or state.get("Catch")),
            f"{given}.data" if self.has_variables else given,
            f"{given}.variables" if self.has_variables else None,
            context_of(self.flow.id, name, retries),
        )
        constructs = self.flow.building.imported.constructs
        place = len(constructs)
        if unknown:
            chain.cannot(f"Its field {unknown[0][:80]} is not known.")
        ways = self._ways(values, entries)
        chain.steps[:0] = built
        chain.report()
        constructs.insert(place, constructs.pop())  # before the states in it
        return built | {entry: State(entry, ways)}

    def _ways(self, values: Values, entries: Mapping[str, str]) -> list[Way]:
        chain, state = values.chain, values.chain.state
        if state["Type"] == "Choice":
            return choice(values, entries)
        if state["Type"] == "Fail":
            _fail(values)
            return []
        base = values.effective()
        match state["Type"]:
            case "Pass":
                output = values.leaving(state, _passed(values, base))
            case "Wait":
                _wait(values, base)
                output = values.leaving(state, base)
            case "Succeed":
                output = values.leaving(state, base)
            case _:
                output = self._work(values, base)
        if not chain.steps or (output := chain.handed(output)) != "input":
            chain.add("output", "expression", {"expression": Formula(output)}, keeps="")
        way = Way(chain.at[0], entries[state["Next"]] if "Next" in state else None, chain.at[1])
        return [way, *failures.handle(values, entries)]

    def _work(self, values: Values, base: str) -> str:
        chain, state = values.chain, values.chain.state

        def inner(tree: Tree, given: str, loops: int) -> str:
            machine = replace(self, depth=self.depth + loops, is_watched=values.is_watched)
            first = Way(chain.at[0], None, chain.at[1], chain.handed(values.carrying(given)))
            return machine.add(chain.where, tree, first, f"{chain.entry[:40]}_end")

        if state["Type"] == "Task":
            result = task(values, base)
        else:
            result = (fans.parallel if state["Type"] == "Parallel" else fans.map_state)(values, base, inner)
        selected = result
        if "ResultSelector" in state:
            selected = chain.hold(
                "result", chain.value("result", values.payload(state["ResultSelector"], result))
            )
        return values.leaving(state, selected, assigned_from=result, as_name="result")


def has_variables(tree: Any) -> bool:
    """Is there an Assign anywhere? One that is only data costs a few steps, and changes no result."""
    waiting = [tree]
    for each in waiting:
        if isinstance(each, dict) and "Assign" in each:
            return True
        if isinstance(each, (dict, list)):
            waiting.extend(each.values() if isinstance(each, dict) else each)
    return False


def _graph(where: str, tree: Tree) -> tuple[str, dict[str, Tree], dict[str, list[str]]]:
    start, states = field(where, tree, "StartAt", str), field(where, tree, "States", dict)
    nexts = {name: fields.nexts_of(name, field(where, states, name, dict)) for name in states}
    for source, targets in ((where, [start]), *((named(name), each) for name, each in nexts.items())):
        for target in targets:
            if target not in states:
                raise invalid(source, f"it leads to {target[:80]!r}, which is not among the states beside it")
    reached = jumps.reached(start, nexts)
    if len(reached) < len(states):
        raise invalid(named(min(states.keys() - set(reached))), "nothing leads to it")
    if all(nexts[name] and states[name].get("End") is not True for name in states):
        raise invalid(where, 'no state is the last: none has "End": true, or is of the type Succeed or Fail')
    return start, states, nexts


def _passed(values: Values, base: str) -> str:
    chain, state = values.chain, values.chain.state
    if "Result" in state:
        return chain.value("result", state["Result"])
    result = chain.value("result", values.arguments(base))
    is_dropped = None in (state.get("ResultPath", "$"), state.get("OutputPath", "$"))
    return chain.hold("result", result) if is_dropped and "Parameters" in state else result


def _wait(values: Values, base: str) -> None:
    chain = values.chain
    seconds = values.setting(chain.state, "Seconds", int, base)
    until = values.setting(chain.state, "Timestamp", str, base)
    if (seconds is None) == (until is None):
        raise invalid(chain.where, "it must have one of Seconds, SecondsPath, Timestamp and TimestampPath")
    chain.add("wait", "delay", {"until": until} if seconds is None else {"duration": seconds}, keeps=".value")


def _fail(values: Values) -> None:
    chain = values.chain
    code, message = (values.setting(chain.state, name, str, values.raw) for name in ("Error", "Cause"))
    if code in (*failures.NAMES, NOT_CARRIED_OVER, "failed"):
        chain.differs(f"A Retry or Catch around it takes {literal(code)} for the code of that name here.")
    chain.add(
        "fail",
        "fail",
        {name: value for name, value in (("code", code), ("message", message)) if value},
        keeps="",
    )
