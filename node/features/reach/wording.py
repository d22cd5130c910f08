"""A use as a rule, and what to do about a refusal. Names are somebody's text: none may end its quotes or line."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from node.rights.judge import SENT_ALONG, Verdict
from node.rights.step_schema import STEP_THINGS
from node.rights.steps import StepAction, StepName
from node.rights.wording import rules_named
from node.worker.door import BY_THE_NODE
from node.worker.redaction import forms_of, parts_of

NO_PORT: Final = ":*"
"""Behind a host that was only looked up."""
_HIDDEN: Final = "[secret "
_OPENED_BY: Final = {
    "localhost addresses are blocked": "start the nodes with --allow-localhost",
    "private IP addresses are blocked": "start the nodes with --allow-private",
    "is no public address": "an admin allows it for the connection",
    "(limit: node_": "let fewer attempts run on one node",
    "(limit: ": "let one attempt do less",
}


def escaped(text: str) -> str:
    """As Cedar has it between quotes; fit for a comment, too."""
    return "".join(
        f"\\{char}" if char in '"\\' else char if char.isprintable() else f"\\u{{{ord(char):x}}}"
        for char in text
    )


def principal_of(who: StepName, action: StepAction, *, by_step: bool) -> str:
    """Connections are permitted to a workflow, whose steps may share them; not to all that is sent along."""
    if action == "connect" and not by_step and who.workflow not in ("", SENT_ALONG.name):
        return f'principal in Workflow::"{escaped(who.workflow)}"'
    return f'principal == Step::"{escaped(str(who))}"'


def permit(principal: str, action: StepAction, things: Sequence[str]) -> str:
    """One rule, in one line."""
    named = [f'{STEP_THINGS[action]}::"{escaped(thing)}"' for thing in things]
    begin = f'permit ({principal}, action == Action::"{action}", resource'
    if len(named) > 1:
        return f"{begin}) when {{ resource in [{', '.join(named)}] }};"
    return f"{begin} {'in' if action == 'write' else '=='} {named[0]});"


def why_no_rule(action: StepAction, thing: str) -> str:
    """Why none can be made of it; "": one can."""
    if _HIDDEN in thing:
        return "a secret is part of it"
    return "its port is not known" if action == "connect" and thing.endswith(NO_PORT) else ""


def to_change(who: StepName, action: StepAction, thing: str, verdict: Verdict) -> str:
    """What would let a step have what it was refused."""
    if verdict.problem.startswith(BY_THE_NODE):
        return what_opens(verdict.problem)
    if verdict.problem:
        return "mend the rule that fails: thaiyyal-node access rules show"
    if rules := verdict.rules:
        return f"change {rules_named(rules, repr)}, which beats every permit: thaiyyal-node access rules show"
    rule = permit(principal_of(who, action, by_step=False), action, [thing])
    lacking = why_no_rule(action, thing)
    if lacking:
        return f"add a rule like this one ({lacking}): {rule}"
    offered = " (the nodes must offer the folder, by --wall-write)" if action == "write" else ""
    instead = (
        "" if who.workflow else " (or register the workflow, and run it by its id: this one was sent along)"
    )
    return f"add to the access rules{offered}{instead}: {rule}"


def what_opens(problem: str) -> str:
    """Of what the node itself has refused."""
    advice = next(
        (advice for words, advice in _OPENED_BY.items() if words in problem),
        "it is for whoever runs the node to allow",
    )
    return f"no rule opens this: {advice}"


def without_secrets(thing: str, secrets: Iterable[tuple[str, Any]]) -> str:
    """With `[secret NAME]` in the place of each, in whatever case: hosts are written in small letters."""
    found = {
        form.lower(): name
        for secret in secrets
        for name, text in parts_of(*secret)
        if 0 < len(text.strip()) <= len(thing)
        for form in forms_of(text.strip())
        if form.lower() in thing.lower()
    }
    if not found:
        return thing
    pattern = "|".join(map(re.escape, sorted(found, key=len, reverse=True)))
    return re.sub(pattern, lambda form: f"{_HIDDEN}{found[form[0]]}]", thing.lower())
