"""Converts a state machine or one of its branches: the steps of each state, and the transitions between them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from node.features.importers.converters import jumps
from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.jumps import JumpState, StateExit
from node.features.importers.converters.report import NOT_CARRIED_OVER, NotImportable, Tree
from node.features.importers.converters.states import failures, fan_out, fields
from node.features.importers.converters.states.chain import STATE_INPUT, BareExpression, StepChain, literal
from node.features.importers.converters.states.choices import choice
from node.features.importers.converters.states.fields import describe_state, field, invalid
from node.features.importers.converters.states.tasks import task
from node.features.importers.converters.states.values import StateDataFlow, context_of
from node.language.v2.plan import LOOP_DEPTH_MAX


@dataclass(frozen=True)
class StateMachineConverter:
    """Converts the states at one level of nesting.

    `depth` is the number of enclosing loops. `has_error_handler` is true if an enclosing state has Retry or Catch.
    """

    flow: FlowBuilder
    is_jsonata: bool
    has_variables: bool
    depth: int = 0
    has_error_handler: bool = False

    def add(self, where: str, tree: Tree, first: StateExit, end_name_hint: str) -> str:
        """Add the states of `tree` after `first`, and return the step that gives their output. Raises
        `NotImportable`.
        """
        start, states, successors = _graph(where, tree)
        in_loops = {name for loop in jumps.find_cycles(start, successors) for name in loop.states}
        entries = {name: self.flow.new_id(name) for name in successors}
        built: dict[str, JumpState] = {}
        failing: list[str] = []
        for name, entry in entries.items():
            inside = replace(self, depth=self.depth + (name in in_loops or bool(states[name].get("Retry"))))
            inside._check_depth(name)
            built |= inside._state(name, states[name], entry, entries)
            if states[name]["Type"] == "Fail":
                failing.append(next(reversed(self.flow.steps)))
        wired = jumps.wire(self.flow, replace(first, to=entries[start]), built, depth=self.depth)
        end = self.flow.step(
            end_name_hint, "expression", {"expression": "input.data" if self.has_variables else "input"}
        )
        for state_exit in wired.ends:
            step, port = jumps.materialize_exit(self.flow, state_exit)
            self.flow.edge(step, end, port)
        # The machine always fails. `end` still needs an incoming edge, or it would run immediately.
        if not wired.ends:
            self.flow.edge(failing[0], end)
        return end

    def _check_depth(self, name: str) -> None:
        if self.depth > LOOP_DEPTH_MAX:
            raise NotImportable(
                f"{describe_state(name)} would be in more than {LOOP_DEPTH_MAX} loops (each Map, Retry, "
                "caught Parallel and backward jump counts as one): move the inner states into a state "
                "machine of their own"
            )

    def _state(self, name: str, state: Tree, entry: str, entries: Mapping[str, str]) -> dict[str, JumpState]:
        """Convert one state, and return its jump states, keyed by entry step.

        A state with Retry has a second one for the attempt, which is the target of the backward jump.
        """
        where = describe_state(name)
        is_jsonata = fields.is_jsonata(where, state, otherwise=self.is_jsonata)
        unknown = sorted(state.keys() - fields.FIELDS[state["Type"]])
        original, state = state, {key: value for key, value in state.items() if key not in unknown}
        fields.check_language(where, state, is_jsonata=is_jsonata)
        built: dict[str, JumpState] = {}
        given, retries = STATE_INPUT, "0"
        if retriers := fields.objects(where, state, "Retry"):
            counted = {"expression": f"{{given: input, tries: {[0] * len(retriers)}}}"}
            self.flow.put(entry, "expression", counted, label=name[:200])
            attempt = self.flow.new_id(f"{entry[:40]}_attempt")
            built[entry] = JumpState(entry, [StateExit(entry, attempt)])
            entry, given, retries = attempt, failures.RETRIED_INPUT, f"sum({failures.RETRY_COUNTS})"
        chain = StepChain(self.flow, entry, name, state, fields.without_credentials(original))
        values = StateDataFlow(
            chain,
            is_jsonata,
            self.has_error_handler or bool(retriers or state.get("Catch")),
            f"{given}.data" if self.has_variables else given,
            f"{given}.variables" if self.has_variables else None,
            context_of(self.flow.id, name, retries),
        )
        constructs = self.flow.builder.imported.constructs
        index = len(constructs)
        if unknown:
            chain.add_placeholder(f"Its field {unknown[0][:80]} is unknown.")
        exits = self._add_steps(values, entries)
        chain.steps[:0] = built
        chain.report()
        constructs.insert(index, constructs.pop())  # list it before its nested states
        return built | {entry: JumpState(entry, exits)}

    def _add_steps(self, values: StateDataFlow, entries: Mapping[str, str]) -> list[StateExit]:
        chain, state = values.chain, values.chain.state
        if state["Type"] == "Choice":
            return choice(values, entries)
        if state["Type"] == "Fail":
            _fail(values)
            return []
        base = values.effective_input()
        match state["Type"]:
            case "Pass":
                output = values.state_output(state, _pass_result(values, base))
            case "Wait":
                _wait(values, base)
                output = values.state_output(state, base)
            case "Succeed":
                output = values.state_output(state, base)
            case _:
                output = self._work(values, base)
        if not chain.steps or (output := chain.exit_value(output)) != "input":
            chain.add("output", "expression", {"expression": BareExpression(output)}, keeps="")
        state_exit = StateExit(
            chain.tail[0], entries[state["Next"]] if "Next" in state else None, chain.tail[1]
        )
        return [state_exit, *failures.add_error_handlers(values, entries)]

    def _work(self, values: StateDataFlow, base: str) -> str:
        chain, state = values.chain, values.chain.state

        def convert_branch(tree: Tree, given: str, loops: int) -> str:
            machine = replace(self, depth=self.depth + loops, has_error_handler=values.has_error_handler)
            first = StateExit(chain.tail[0], None, chain.tail[1], chain.exit_value(values.pack(given)))
            return machine.add(chain.where, tree, first, f"{chain.entry[:40]}_end")

        if state["Type"] == "Task":
            result = task(values, base)
        else:
            result = (fan_out.parallel if state["Type"] == "Parallel" else fan_out.map_state)(
                values, base, convert_branch
            )
        selected = result
        if "ResultSelector" in state:
            selected = chain.materialize(
                "result", chain.value("result", values.payload(state["ResultSelector"], result))
            )
        return values.state_output(state, selected, assigned_from=result, as_name="result")


def has_variables(tree: Any) -> bool:
    """Return whether an `Assign` key occurs anywhere. A false match in data only costs a few extra steps."""
    waiting = [tree]
    for each in waiting:
        if isinstance(each, dict) and "Assign" in each:
            return True
        if isinstance(each, (dict, list)):
            waiting.extend(each.values() if isinstance(each, dict) else each)
    return False


def _graph(where: str, tree: Tree) -> tuple[str, dict[str, Tree], dict[str, list[str]]]:
    start, states = field(where, tree, "StartAt", str), field(where, tree, "States", dict)
    successors = {name: fields.successors_of(name, field(where, states, name, dict)) for name in states}
    for source, targets in (
        (where, [start]),
        *((describe_state(name), each) for name, each in successors.items()),
    ):
        for target in targets:
            if target not in states:
                raise invalid(source, f"it leads to {target[:80]!r}, which is not a state at the same level")
    reached = jumps.reachable_states(start, successors)
    if len(reached) < len(states):
        raise invalid(describe_state(min(states.keys() - set(reached))), "nothing leads to it")
    if all(successors[name] and states[name].get("End") is not True for name in states):
        raise invalid(where, 'there is no terminal state: none has "End": true or is of type Succeed or Fail')
    return start, states, successors


def _pass_result(values: StateDataFlow, base: str) -> str:
    chain, state = values.chain, values.chain.state
    if "Result" in state:
        return chain.value("result", state["Result"])
    result = chain.value("result", values.arguments(base))
    is_dropped = None in (state.get("ResultPath", "$"), state.get("OutputPath", "$"))
    return chain.materialize("result", result) if is_dropped and "Parameters" in state else result


def _wait(values: StateDataFlow, base: str) -> None:
    chain = values.chain
    seconds = values.setting(chain.state, "Seconds", int, base)
    until = values.setting(chain.state, "Timestamp", str, base)
    if (seconds is None) == (until is None):
        raise invalid(chain.where, "it must have one of Seconds, SecondsPath, Timestamp and TimestampPath")
    chain.add("wait", "delay", {"until": until} if seconds is None else {"duration": seconds}, keeps=".value")


def _fail(values: StateDataFlow) -> None:
    chain = values.chain
    code, message = (values.setting(chain.state, name, str, values.raw) for name in ("Error", "Cause"))
    if code in (*failures.ERROR_NAMES, NOT_CARRIED_OVER, "failed"):
        chain.report_difference(
            f"An enclosing Retry or Catch treats {literal(code)} as Thaiyyal's error code of the same name."
        )
    chain.add(
        "fail",
        "fail",
        {name: value for name, value in (("code", code), ("message", message)) if value},
        keeps="",
    )
