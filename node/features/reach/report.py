"""What steps have used as a text of rules, and what other rules would make of it. Pure, and for a thread."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from node.api.render import time_text
from node.features.reach.questions import UseView
from node.features.reach.state import OTHERS
from node.features.reach.wording import NO_PORT, escaped, permit, principal_of, what_opens, why_no_rule
from node.rights.hosts import HostInvalid, split_place
from node.rights.judge import Verdict
from node.rights.rules import RulesInvalid, read
from node.rights.steps import StepAction, StepJudge, StepName
from node.worker.door import BY_THE_NODE, reason_of, refusal_text
from workflow.steps.base import Settings
from workflow.steps.url_rules import address_problem, parse_address

_ONE_BY_ONE_MAX: Final = 100
"""Rules that name one thing each; more are put together, as a tenant has only so many."""
_TOGETHER_MAX: Final = 40
_INNER_DOMAINS: Final = (
    "localhost",
    "local",
    "internal",
    "lan",
    "home.arpa",
    "corp",
    "svc",
    "test",
    "consul",
)


def merged(uses: Iterable[UseView]) -> list[UseView]:
    """In order, each once: a thing has two rows when it was used before and since its tenant's values are sealed."""
    found: dict[tuple[object, ...], UseView] = {}
    for use in sorted(uses, key=lambda use: use.row.last_at):
        key = use.workflow, use.is_refused, use.action, use.row.thing, use.step
        if (known := found.get(key)) is not None:
            first_at, count = min(known.row.first_at, use.row.first_at), known.row.count + use.row.count
            use = replace(use, row=replace(use.row, first_at=first_at, count=count))
        found[key] = use
    return [found[key] for key in sorted(found)]


def verdict_of(judge: StepJudge, tenant: str, use: UseView) -> Verdict | None:
    """None: it is not known well enough what the step wanted."""
    thing = use.row.thing
    if use.action in judge.ruled and (thing == OTHERS or why_no_rule(use.action, thing)):
        return None
    is_public = use.action == "connect" and looks_public(thing)
    return judge.decide(StepName(tenant, use.workflow, use.step), use.action, thing, is_public=is_public)


def answers_now(judge: StepJudge, tenant: str, uses: Sequence[UseView]) -> list[str | None]:
    """For each of them: would the step get it? What the rules do not tell, a use since then may."""
    had: dict[tuple[str, str, str], float] = {}
    for use in uses:
        if not use.is_refused and use.action == "connect":
            for thing in (use.row.thing, use.row.thing.rpartition(":")[0] + NO_PORT):
                key = use.workflow, use.step, thing
                had[key] = max(had.get(key, 0.0), use.row.last_at)
    found: list[str | None] = []
    for use in uses:
        verdict = verdict_of(judge, tenant, use)
        if verdict is not None and (verdict.answer != "yes" or _is_certain(judge, tenant, use)):
            found.append(verdict.answer)
        else:
            found.append(
                "yes" if had.get((use.workflow, use.step, use.row.thing), 0.0) > use.row.last_at else None
            )
    return found


def _is_certain(judge: StepJudge, tenant: str, use: UseView) -> bool:
    """Of a yes by the rules. A refusal may have been the node's own, or for the private address of a name."""
    if use.row.problem:
        return False
    if not use.is_refused or use.action != "connect":
        return True
    who = StepName(tenant, use.workflow, use.step)
    return judge.decide(who, use.action, use.row.thing, is_public=False).answer == "yes"


def refusal_of(tenant: str, use: UseView) -> str:
    """In the words of the door."""
    who = StepName(tenant, use.workflow, use.step or "…")
    if use.row.thing == OTHERS:
        return f"step {who} was refused more things ({use.action}) than are kept"
    return refusal_text(who, use.action, use.row.thing, Verdict("no", use.row.rules, problem=use.row.problem))


def looks_public(place: str) -> bool:
    """By its name alone: the addresses that it had are not kept."""
    try:
        host = split_place(place)[0]
    except HostInvalid:
        return False
    if (address := parse_address(host)) is not None:
        return address_problem(address, Settings()) is None
    return "." in host and not host.endswith(tuple(f".{domain}" for domain in _INNER_DOMAINS))


def rules_text(tenant: str, uses: Sequence[UseView], now: Sequence[str | None], *, by_step: bool) -> str:
    """Rules that permit what was permitted; the rest as comments. `uses`: merged. `now`: `answers_now`."""
    named = [use for use in uses if not use.is_refused and _can_be_named(use)]
    is_short = len(named) <= _ONE_BY_ONE_MAX
    lines: list[str] = []
    for workflow, its in groupby(zip(uses, now, strict=True), key=lambda each: each[0].workflow):
        wanted: dict[tuple[str, StepAction], dict[str, list[UseView]]] = {}
        comments: list[str] = []
        for use, answer in its:
            principal = principal_of(StepName(tenant, workflow, use.step), use.action, by_step=by_step)
            if use.is_refused or not _can_be_named(use):
                comments += _comment(use, principal, answer)
            else:
                wanted.setdefault((principal, use.action), {}).setdefault(use.row.thing, []).append(use)
        lines += ["", f"// ---- {escaped(workflow)}"]
        for (principal, action), things in wanted.items():
            lines += (
                _one_by_one(principal, action, things) if is_short else _together(principal, action, things)
            )
        lines += comments
    return "".join(f"{line}\n" for line in _readable(lines[1:]))


def _can_be_named(use: UseView) -> bool:
    return use.row.thing != OTHERS and not why_no_rule(use.action, use.row.thing)


def _one_by_one(principal: str, action: StepAction, things: dict[str, list[UseView]]) -> list[str]:
    lines = []
    for thing, uses in things.items():
        inner = (
            "; not public: the nodes must allow it, too"
            if action == "connect" and not looks_public(thing)
            else ""
        )
        lines += [f"// {_how_often(uses)}{inner}", permit(principal, action, [thing])]
    return lines


def _together(principal: str, action: StepAction, things: Iterable[str]) -> list[str]:
    names = list(things)
    return [
        permit(principal, action, names[at : at + _TOGETHER_MAX])
        for at in range(0, len(names), _TOGETHER_MAX)
    ]


def _how_often(uses: Sequence[UseView]) -> str:
    steps = [escaped(use.step) or "further steps" for use in uses]
    count, last = (
        sum(use.row.count for use in uses),
        max((use.row for use in uses), key=lambda row: row.last_at),
    )
    who = ", ".join(steps[:5]) + (f" and {len(steps) - 5} more" if len(steps) > 5 else "")
    when = time_text(last.last_at)[:16].replace("T", " ")
    times = "once, at" if count == 1 else f"{count:,} times, last at"
    where = f" in {escaped(last.execution_id)}" if last.execution_id else ""  # tests and triggers have none
    return f"{who}: {times} {when} UTC{where}"


def _comment(use: UseView, principal: str, now: str | None) -> list[str]:
    """Of what is given no rule."""
    head, row = "// REFUSED " if use.is_refused else "// NO RULE for ", use.row
    if row.thing == OTHERS:
        return [f"{head}{_how_often([use])}: more things ({use.action}) than are kept"]
    why = [escaped(reason_of(Verdict("no", row.rules, problem=row.problem)))] if use.is_refused else []
    why += ["it has been permitted since"] if use.is_refused and now == "yes" else []
    if row.problem.startswith(BY_THE_NODE):
        why += [what_opens(row.problem)] * (now != "yes")
        return [f"{head}{_how_often([use])}: {escaped(row.thing)}: {'; '.join(why)}"]
    why += filter(None, [why_no_rule(use.action, row.thing)])
    return [
        f"{head}{_how_often([use])}: {'; '.join(why)}",
        f"// {permit(principal, use.action, [row.thing])}",
    ]


def _readable(lines: list[str]) -> list[str]:
    """What would not be taken as a rule becomes a comment: a step may ask for a name that nothing can have."""
    try:
        read("\n".join(lines))
    except RulesInvalid as error:
        whole = []
        for place, what in error.problems:
            number = place.removeprefix("line ")
            if number.isdecimal() and not lines[int(number) - 1].startswith("//"):
                lines[int(number) - 1] = f"// NO RULE, {escaped(what)}: {lines[int(number) - 1]}"
            elif not number:
                whole.append(
                    f"// TOO MUCH for one tenant, {escaped(what)}: name domains, or ask for one workflow"
                )
        return whole + lines
    return lines
