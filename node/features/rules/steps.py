"""Rules about steps, told to people: may this step do that, and what does a text mean for all of them? Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

from node.rights.audiences import CERTIFICATE_AUDIENCE, why_no_audience
from node.rights.hosts import HostInvalid, is_address, normal_place, split_place
from node.rights.judge import SENT_ALONG, Verdict
from node.rights.rules import merged
from node.rights.step_faults import normal_folder
from node.rights.step_schema import STEP_THINGS, actions_of, entities_in, is_about_steps
from node.rights.steps import OPEN_ACTIONS, StepAction, StepJudge, StepName, open_verdict
from node.rights.wording import BEHIND_WALLS
from workflow.steps.base import Settings
from workflow.steps.url_rules import UrlRefused, check_url

_ONLY_PUBLIC: Final = Settings(
    allow_localhost=False, allow_private_ips=False, allow_link_local=False, allow_cloud_metadata=False
)
_NO_WALLS: Final = (
    "until a rule names `connect` there are no walls, and Python steps write wherever their node may"
)


class Explained(NamedTuple):
    """`notes`: what else decides, or may surprise."""

    verdict: Verdict
    notes: list[str]


def step_named(tenant: str, text: str) -> StepName:
    """Of `WORKFLOW/STEP_ID`, as rules and refusals have it. Raises ValueError."""
    workflow, _, step = text.partition("/")
    if not workflow or not step:
        raise ValueError("is WORKFLOW/STEP_ID, as refund/pay_out")
    return StepName(tenant, "" if workflow == SENT_ALONG.name else workflow, unquote(step))


def steps_named(text: str) -> dict[str, list[str]]:
    """The workflows that the rules about steps name, each with those of its steps that they name."""
    found: dict[str, set[str]] = {}
    for policy in filter(is_about_steps, merged([text]).values()):
        for kind, id in entities_in(policy):
            workflow, _, step = id.partition("/") if kind == "Step" else (id, "", "")
            if kind in ("Step", "Workflow") and workflow != SENT_ALONG.name:
                found.setdefault(workflow, set()).update([unquote(step)] if step else [])
    return {workflow: sorted(found[workflow]) for workflow in sorted(found)}


def thing_named(action: StepAction, text: str) -> str:
    """As rules spell it. Raises ValueError."""
    if action == "connect":
        try:
            return normal_place("" if "://" in text else text)
        except HostInvalid as error:
            raise ValueError(f"is no HOST:PORT: {error}") from None
    if action == "write" and not text.startswith("/"):
        raise ValueError("is a folder, named from the root, as /data/out")
    if not text:
        raise ValueError(f"is required: the {STEP_THINGS[action].lower()} that the step asks for")
    return normal_folder(text) if action == "write" else text


def explain_step(texts: Sequence[str], who: StepName, action: StepAction, thing: str) -> Explained:
    """No name is looked up: one that may be public is taken for it."""
    if action == "identity" and thing != CERTIFICATE_AUDIENCE and (why := why_no_audience(thing)):
        return Explained(Verdict("no"), [why])
    judge = StepJudge(texts) if texts else None
    if action == "write" and (judge is None or not judge.has_walls):
        return Explained(Verdict("yes"), [_NO_WALLS])
    if judge is None or action not in judge.ruled:
        verdict = open_verdict(action)
        return Explained(verdict, [f"it is open until a rule names `{action}`"] * (verdict.answer == "yes"))
    if action != "connect":
        return Explained(judge.decide(who, action, thing), [])
    (host, port), is_public = split_place(thing), _may_be_public(thing)
    verdict, notes = judge.decide(who, action, thing, is_public=is_public), []
    if is_public and not is_address(host) and judge.decide(who, action, thing).answer != verdict.answer:
        notes.append(f"this holds while all addresses of {host} are public")
    if verdict.answer == "yes":
        if not is_public:
            notes.append(
                "it is no public host: the node has to allow it too (--allow-private, --allow-localhost)"
            )
        if ":" in host:
            notes.append("Python steps have no IPv6 behind their walls: they reach it by a name alone")
        elif port not in judge.rights([who]).ports:
            notes.append(
                f"for `http` steps alone: Python steps reach the ports that a rule names, and {port} is none"
            )
    return Explained(verdict, notes)


def _may_be_public(place: str) -> bool:
    try:
        check_url(f"https://{place}/", _ONLY_PUBLIC)
    except UrlRefused:
        return False
    return True


def notes_on(texts: Sequence[str]) -> list[str]:
    """What rules that hold together mean for steps, beyond what each of them says."""
    policies = {name: each for name, each in merged(texts).items() if is_about_steps(each)}
    ruled = {action for each in policies.values() for action in actions_of(each)}
    permits = {name: each for name, each in policies.items() if each["effect"] == "permit"}
    permitted = {action for each in permits.values() for action in actions_of(each)}
    notes = []
    if "connect" in ruled:
        notes.append(BEHIND_WALLS)
    elif "write" in ruled:
        notes.append(_NO_WALLS)
    notes += [
        f"no rule permits `{action}`: beside a forbid, all is refused that no permit names"
        for action in OPEN_ACTIONS
        if action in ruled - permitted
    ]
    for name, policy in permits.items():
        kinds = {kind for kind, _ in entities_in(policy)}
        if "connect" in actions_of(policy) and kinds.isdisjoint(("Host", "Domain")):
            notes.append(
                f"{name!r} names no port, and Python steps reach only those that a rule names: "
                'resource in Domain::":443" is every public host'
            )
        if "write" in actions_of(policy) and "Folder" not in kinds:
            notes.append(f"{name!r} names no folder, and only those are opened that a rule names")
    return notes
