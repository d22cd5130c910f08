"""Builds the steps for one occurrence of a Node-RED node, from a few common patterns."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache
from importlib.resources import files
from typing import Any, Final, NamedTuple

from node.features.importers.converters.builder import FlowBuilder, UniqueNameGenerator
from node.features.importers.converters.node_red.nodes import NodeRedNode
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates

MESSAGE_CONCURRENCY_MAX: Final = 10
SCRIPT_S_MAX: Final = 60  # for all messages of an execution
_MERGED_MAX: Final = 50  # wires per expression, whose size is limited

CONTEXT_DIFFERENCE: Final = (
    "its context is stored in the cache (up to 1 MiB, until 30 days after the last run), and the workflows "
    "that use it run one at a time"
)


class WireMessages(NamedTuple):
    """The messages on a wire: an expression that gives the array of envelopes after `step` has run.

    `is_timed` means that some delivery times may be in the future. `secrets` names the secrets whose placeholders may
    occur in the messages.
    """

    expression: str
    step: str = ""
    is_timed: bool = False
    secrets: frozenset[str] = frozenset()


class SecretNameRegistry:
    """Assigns a unique secret name to each credential of one file."""

    def __init__(self) -> None:
        self._names = UniqueNameGenerator(fallback_prefix="key")
        self._by_key: dict[str, str] = {}

    def name_of(self, key: str, name_hint: str) -> str:
        if key not in self._by_key:
            self._by_key[key] = self._names.new(name_hint).upper()
        return self._by_key[key]


@dataclass
class NodeRedDraft:
    """The state of one workflow while it is assembled.

    `mentions` holds the control words, such as `reset`, that occur in its nodes. `context` is an expression for all
    context stores after `context_step`. `ends` holds the steps that have no successor yet.
    """

    flow: FlowBuilder
    nodes: dict[str, NodeRedNode]
    secrets: SecretNameRegistry
    has_requests: bool
    mentions: frozenset[str]
    context: str
    context_step: str = ""
    reads_env: bool = False
    ends: dict[str, None] = field(default_factory=dict)
    uncaught: list[WireMessages] = field(default_factory=list)
    debugs: list[str] = field(default_factory=list)
    responses: list[WireMessages] = field(default_factory=list)


@dataclass
class NodeRedNodeBuilder:
    """Buffers the steps of one node until `commit`, so that a failed conversion leaves no steps behind.

    `stores` names the node's context stores, and `env` holds the variables that the file defines for it. `may_wait` is
    true if waiting here would delay only downstream nodes. `differences` holds clauses for the report.
    """

    draft: NodeRedDraft
    node: NodeRedNode
    stores: dict[str, str] = field(default_factory=dict)
    env: dict[str, Any] = field(default_factory=dict)
    may_wait: bool = False
    differences: list[str] = field(default_factory=list)
    errors: list[WireMessages] = field(default_factory=list)
    prerequisites: list[ImportPrerequisite] = field(default_factory=list)
    secrets: set[str] = field(default_factory=set)
    uses_context: bool = False
    uses_env: bool = False
    steps: list[Tree] = field(default_factory=list)
    _edges: list[tuple[str, str, str]] = field(default_factory=list)
    _inner: set[str] = field(default_factory=set)
    _context_step: str = ""

    def step(self, role: str, type: str, data: Tree, *after: str, port: str = "", **keys: Any) -> str:
        name = self.node.name if re.search("[A-Za-z]", self.node.name) else self.node.type
        id = self.draft.flow.new_id(f"{name[:40]} {role}")
        self.steps.append({"step_id": id, "type": type, "data": data, **keys})
        self._edges += [(source, id, port) for source in after if source]
        return id

    def step_in_loop(self, role: str, type: str, data: Tree, *after: str, port: str = "", **keys: Any) -> str:
        """Add a step to the body of a loop. No edge leads from such a step to the workflow's result."""
        id = self.step(role, type, data, *after, port=port, **keys)
        self._inner.add(id)
        return id

    def add_expression(self, role: str, expression: str, messages: WireMessages) -> WireMessages:
        id = self.step(role, "expression", {"expression": expression}, messages.step)
        return self._derive(messages, f"node.{id}", id)

    def merge(self, wires: Sequence[WireMessages], role: str = "gets") -> WireMessages:
        """Merge the messages of several wires in order of arrival."""
        if len(wires) > _MERGED_MAX:
            parts = [wires[at : at + _MERGED_MAX] for at in range(0, len(wires), _MERGED_MAX)]
            return self.merge([self.merge(part, role) for part in parts], role)
        if len(wires) == 1:
            return wires[0]
        both = " + ".join(each.expression for each in wires) or "[]"
        data = {"expression": f"({both}).sort(m => string(m.order)).sort(m => m.at)"}
        id = self.step(role, "expression", data, *(each.step for each in wires))
        secrets = frozenset(name for each in wires for name in each.secrets)
        return WireMessages(f"node.{id}", id, any(each.is_timed for each in wires), secrets)

    def script(
        self,
        names: str,
        settings: Tree,
        messages: WireMessages,
        *,
        role: str = "",
        outputs: int = 1,
        answers: Sequence[WireMessages] = (),
        own_code: str = "",
        more: Tree | None = None,
    ) -> list[WireMessages]:
        """Add a script step that processes all messages, and return the messages of each output.

        The step includes `scripts/NAME.js` for each word in `names`. `answers` are results of `for_each_message`.
        """
        about = {"id": self.node.id, "type": self.node.type, "outputs": outputs, "stores": self.stores}
        about |= {"name": self.node.name} if self.node.name else {}
        input = {
            "settings": escape_templates(settings),
            "messages": as_template(messages.expression),
            "node": escape_templates(about),
        }
        if answers:
            input["answers"] = [as_template(each.expression) for each in answers]
        if self.uses_env:
            input |= {"env": escape_templates(self.env), "given_env": as_template("inputs.env")}
        if self.uses_context:
            input["context"] = as_template(self.context())
        code = own_code + "\n".join(_source(name) for name in ("around", *names.split()))
        after = [each.step for each in answers] or [messages.step]
        id = self.step(
            role,
            "javascript.run",
            {"code": code, "input": input | (more or {}), "time_limit": SCRIPT_S_MAX},
            *after,
        )
        if self.uses_context:
            self._context_step = id
        self.errors.append(self._derive(messages, f"node.{id}.errors", id))
        return [self._derive(messages, f"node.{id}.out[{output}]", id) for output in range(outputs)]

    def for_each_message(
        self,
        messages: WireMessages,
        *body: tuple[str, str, Tree],
        at_once: int = MESSAGE_CONCURRENCY_MAX,
        catches: bool = True,
        **keys: Any,
    ) -> WireMessages:
        """Run a sequence of (role, type, data) steps for each message, with its envelope as `item`.

        Returns the results of the last step, wrapped by a `try_catch` if `catches` is true.
        """
        data = {"items": as_template(messages.expression), "max_concurrency": at_once}
        last = loop = self.step("each", "for_each", data, messages.step)
        for role, type, data in [*body, *([("tried", "try_catch", {})] if catches else [])]:
            last = self.step_in_loop(role, type, data, last, port="item" if last == loop else "", **keys)
        return self._derive(messages, f"node.{loop}.results", loop)

    def timed(self, messages: WireMessages) -> WireMessages:
        """Flag the messages as delayed, and add a step that waits for the first one if `may_wait` allows it.

        In either case, steps with side effects wait for each message's delivery time.
        """
        if not self.may_wait:
            return messages._replace(is_timed=True)
        until = as_template(f"(first({messages.expression})?.at ?? 0) / 1000")
        return messages._replace(
            step=self.step("wait", "delay", {"until": until}, messages.step), is_timed=True
        )

    def context(self) -> str:
        if self._context_step:
            return f"node.{self._context_step}.context"
        return self.draft.context

    def report_difference(self, clause: str) -> None:
        if clause not in self.differences:
            self.differences.append(clause)

    def use_context(self) -> None:
        """Give the node's subsequent scripts access to the context stores, which persist across executions."""
        self.uses_context = True
        self.report_difference(CONTEXT_DIFFERENCE)

    def commit(self) -> list[str]:
        """Add the buffered steps to the workflow, and return their ids."""
        draft = self.draft
        for step in self.steps:
            draft.flow.put(**step)
        draft.ends |= dict.fromkeys(
            each["step_id"] for each in self.steps if each["step_id"] not in self._inner
        )
        for source, target, port in self._edges:
            draft.flow.edge(source, target, port)
            if not port:
                draft.ends.pop(source, None)
        for each in self.prerequisites:
            draft.flow.builder.require(each)
        if self._context_step:
            draft.context, draft.context_step = self.context(), self._context_step
        draft.reads_env |= self.uses_env
        return [each["step_id"] for each in self.steps]

    def _derive(self, messages: WireMessages, expression: str, step: str) -> WireMessages:
        return WireMessages(expression, step, messages.is_timed, messages.secrets | self.secrets)


def as_template(expression: str) -> str:
    return f"{{{{ {expression} }}}}"


def literal(value: Any) -> str:
    """Return a literal for a native, JavaScript or JSONata expression, with `{{` escaped."""
    return json.dumps(value, ensure_ascii=False).replace("{{", "{\\u007b").replace("{{", "\\u007b{")


def until_due(messages: WireMessages) -> list[tuple[str, str, Tree]]:
    """Return the `for_each_message` step that waits for a message's delivery time, if one is needed."""
    return [("due", "delay", {"until": as_template("item.at / 1000")})] if messages.is_timed else []


@cache
def _source(name: str) -> str:
    return (files(__package__) / "scripts" / f"{name}.js").read_text(encoding="utf-8")
