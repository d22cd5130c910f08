"""What keeps a cluster from running a workflow that is right. Pure: no request is made, and no name is looked up."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from node.coordinator.compiler import needs_of
from node.coordinator.leader.scheduler import labels_of
from node.coordinator.leader.walled import is_python
from node.coordinator.leader.why_regions import no_such_region, regions_of
from node.coordinator.other_code import PythonStep, python_steps
from node.coordinator.state.connections import HTTP
from node.coordinator.state.levels import COST_LEVEL
from node.coordinator.too_big import too_big
from node.features.checks.places import Finding, at_name
from node.features.checks.questions import Situation, Taker
from node.worker.means import Means
from workflow.errors import StepFailed
from workflow.level2.http import address_of
from workflow.level2.shapes import has_template
from workflow.level2.types import SHAPES
from workflow.messages import SegmentPlan
from workflow.placing import as_written, options_text, where_text
from workflow.plan import Plan
from workflow.policy import required_labels
from workflow.regions import REGION
from workflow.steps.base import NamedClient, Settings, Step
from workflow.steps.registry import LEVEL1
from workflow.steps.url_rules import UrlRefused, check_url, refusal_without_secrets

_NODES_NAMED: Final = 3
_ORIGIN: Final = re.compile(r"\s*([A-Za-z][A-Za-z0-9+.-]*://[^/?#{]*?)(?::\{\{[^@/]*)?(?:[/?#]|\Z)")
"""Scheme and host of an address whose templates stand behind them; one may be its port."""
_LETS_THROUGH: Final[Sequence[tuple[dict[str, Any], str]]] = (
    ({"allow_localhost": True}, "--allow-localhost"),
    ({"allow_private_ips": True}, "--allow-private"),
    ({"allow_link_local": True}, "the limit `allow_link_local`"),
    ({"allowed_domains": ()}, "this host in the limit `allowed_domains`"),
)
_EXCEL_FIELDS: Final = {"parse": "input_type", "format": "output_type"}

Lack = Callable[[Means], Iterator[Finding]]
"""What a step would miss on a node. In its texts `{where}` stands for the nodes that miss the same."""


class Obstacles:
    """Of one plan. `unchecked`: what cannot be told. `warnings`: what may still come. `names_nodes`: the caller may
    know them."""

    def __init__(self, plan: Plan, situation: Situation, *, names_nodes: bool) -> None:
        self._plan = plan
        self._situation = situation
        self._names_nodes = names_nodes
        self._takers: dict[object, list[Taker]] = {}
        self.found: list[Finding] = []
        self.unchecked: list[Finding] = []
        self.warnings: list[Finding] = []
        self._regions = regions_of(
            [*(room.labels for room in situation.rooms), *(each.labels for each in situation.takers)]
        )
        self._check_level()
        self._check_preferred()
        of_steps = [
            (plan.steps[index].step, takers)
            for segment in plan.segments
            for takers in [self._with_walls(segment, self._takers_of(segment))]
            for index in segment.steps
        ]
        everybody = list({taker.id: taker for _, takers in of_steps for taker in takers}.values())
        self._check_nodes(everybody)
        for step, takers in sorted(of_steps, key=lambda each: each[0].index):
            self._check_step(step, takers, everybody)
        for python in python_steps(plan):
            self._ask(everybody, partial(_of_fields, python))
        if situation.level >= COST_LEVEL:
            self._check_sizes()

    def _check_sizes(self) -> None:
        places = {step.id: f"nodes[{step.index}].policy" for step in self._plan.definition.steps}
        for step, place, text in too_big(self._plan.control(), self._situation.rooms):
            self.warnings.append(Finding(f"{places[step]}.{place}", text, "too_big"))

    def _check_level(self) -> None:
        for need in needs_of(self._plan.definition, self._plan.control()):
            if need.level > self._situation.level:
                behind = [id for id, level in sorted(self._situation.levels.items()) if level < need.level]
                advice = (
                    f"Upgrade {self._named(behind)}." if behind else "The cluster takes it up in a moment."
                )
                text = f"{need.what}, which needs feature level {need.level} of the cluster"
                self.found.append(Finding(need.path, text, "feature_level", advice))

    # ---- who would get it -------------------------------------------------------------------------------------

    def _takers_of(self, segment: SegmentPlan) -> list[Taker]:
        """The nodes that may be given a segment; it is an obstacle when there are none, or its queue is paused."""
        policy = segment.policy
        queue = (policy.queue if policy else None) or "default"
        labels = labels_of(policy.labels)[0] if policy else ()
        is_plain = queue == "default" and dict(labels) == required_labels(self._plan.definition.limits.labels)
        if is_plain and (queue, labels) in self._takers:  # said once, of the workflow
            return self._takers[queue, labels]
        steps = [self._plan.steps[index].step for index in segment.steps]
        owner = next((step for step in reversed(steps) if step.policy is not None), steps[-1])
        path = "" if is_plain else f"nodes[{owner.index}].policy"
        of_queue = [
            taker for taker in self._situation.takers if taker.queues is None or queue in taker.queues
        ]
        fitting = [
            taker for taker in of_queue if all(taker.labels.get(name) == value for name, value in labels)
        ]
        takers = self._takers[queue, labels] = [taker for taker in fitting if not taker.rests]
        asked, region = f"the queue {queue}{where_text(dict(labels))}", dict(labels).get(REGION)
        if queue in self._situation.paused_queues:
            advice = f"`thaiyyal-node queues resume {shlex.quote(queue)}` lets it go on."
            self.found.append(
                Finding(path and f"{path}.queue", f"the queue {queue} is paused", "queue_paused", advice)
            )
        place = path and f"{path}.{'labels' if labels and of_queue else 'queue'}"
        if is_plain and labels:
            place = "policy.labels"
        if region is not None and (region not in self._regions or (len(labels) == 1 and of_queue)):
            place = (
                f"{'policy' if is_plain or REGION in self._plan.definition.limits.labels else path}.region"
            )
        if region is not None and region not in self._regions:
            self.found += self._of_region(place, region)
        elif fitting and not takers:
            text = f"every worker that takes {asked} is paused or draining"
            advice = "Let one go on, or start another."
            if region is not None:
                advice += f" If the region is drained: `thaiyyal-node regions undrain {region}`."
            self.found.append(Finding(place, text, "workers_paused", advice))
        elif not takers:
            options = f"--queues {shlex.quote(queue)}{options_text(dict(labels))}"
            advice = f"Start one with `{options}`{'.' if is_plain else ', or ask for another.'}"
            self.found.append(Finding(place, f"no live worker takes {asked}", "no_worker", advice))
        return takers

    def _of_region(self, place: str, region: str) -> list[Finding]:
        text, advice = no_such_region(region, self._regions)
        found = Finding(place, text, "no_region", f"{advice[0].upper()}{advice[1:]}.")
        return [] if found in self.found else [found]

    def _check_preferred(self) -> None:
        definition = self._plan.definition
        asked = {"policy": definition.limits.labels}
        asked |= {
            f"nodes[{step.index}].policy": step.policy.labels for step in definition.steps if step.policy
        }
        for path, labels in asked.items():
            for region in as_written(labels).get("prefer", ()):
                if region not in self._regions:
                    self.warnings += self._of_region(f"{path}.prefer", region)

    def _with_walls(self, segment: SegmentPlan, takers: list[Taker]) -> list[Taker]:
        """Those that have walls, if the segment needs some; it is an obstacle when none has."""
        steps = (self._plan.steps[index].step for index in segment.steps)
        python = next((step for step in steps if is_python(step.type, self._plan.level)), None)
        if python is None or not self._situation.has_walls:
            return takers
        means = self._situation.means
        walled = [taker for taker in takers if taker.means is not None and means[taker.means].has_walls]

        def lack(means: Means) -> Iterator[Finding]:
            why = means.why_no_walls or "its release knows none"
            text = f"a rule puts Python steps behind walls, and there are none on {{where}}: {why}"
            advice = "Start a node that has some: `thaiyyal-node members` tells which do."
            yield Finding(f"nodes[{python.index}].type", text, "no_walls", advice)

        if not walled:
            self._ask(takers, lack)
        return walled or takers

    def _named(self, ids: Sequence[str], of: int = 0) -> str:
        if self._names_nodes:
            more = f" and {len(ids) - _NODES_NAMED} more" if len(ids) > _NODES_NAMED else ""
            named = f"node{'s' if len(ids) > 1 else ''} {', '.join(ids[:_NODES_NAMED])}{more}"
        else:
            named = "a node" if len(ids) == 1 else f"{len(ids)} nodes"
        return f"{named} (of {of} that may get it)" if of > len(ids) else named

    def _ask(self, takers: Sequence[Taker], lack: Lack) -> None:
        """Nodes that were started alike are asked once."""
        alike: dict[int, list[str]] = {}
        for taker in takers:
            if taker.means is not None:
                alike.setdefault(taker.means, []).append(taker.id)
        lacking: dict[Finding, list[str]] = {}
        for place, ids in alike.items():
            for finding in lack(self._situation.means[place]):
                lacking.setdefault(finding, []).extend(ids)
        for finding, ids in lacking.items():
            where = self._named(sorted(ids), len(takers))
            self.found.append(replace(finding, message=finding.message.replace("{where}", where, 1)))

    # ---- what they have ---------------------------------------------------------------------------------------

    def _check_nodes(self, everybody: Sequence[Taker]) -> None:
        def lack(means: Means) -> Iterator[Finding]:
            if not set(self._situation.sealed_by) <= set(means.masters):
                yield Finding(
                    "", "the tenant's sealed values cannot be opened on {where}", "key_missing", _GIVE_KEY
                )

        self._ask(everybody, lack)
        if older := sorted(taker.id for taker in everybody if taker.means is None):
            text = f"what steps can reach and use on {self._named(older)} is not checked"
            self.unchecked.append(Finding("", text, "earlier_release", "Earlier releases do not tell it."))

    def _check_step(self, step: Step, takers: Sequence[Taker], everybody: Sequence[Taker]) -> None:
        path, data, level = f"nodes[{step.index}].data", step.raw or {}, self._plan.level
        definition = self._plan.definition
        connection = definition.connection_of(step)
        if pin := definition.package_of(step):
            self._check_package(pin, f"nodes[{step.index}].type", takers)
            if connection and (own := definition.parameters_of(step)) is not None:
                self._check_connection(
                    connection, own[1].connection, f"{definition.fields_of(step)[1]}.connection"
                )
        elif step.type == "http":
            self._ask(takers, lambda means: self._of_http(step, means))
        elif level == 2 and str(data.get(_EXCEL_FIELDS.get(step.type, ""))).upper() == "EXCEL":
            advice = "Run `thaiyyal-node python -m pip install 'thaiyyal-node[excel]'` there, and start the node again."
            text = "Excel files need openpyxl, which is not installed on {where}"
            missing = Finding(f"{path}.{_EXCEL_FIELDS[step.type]}", text, "extra_missing", advice)
            self._ask(takers, lambda means: iter(() if "excel" in means.extras else [missing]))
        elif step.type == "task" and level == 2 and not has_template(data.get("step")):
            self._check_module(str(data.get("step")), f"{path}.step", everybody)
        elif step.type not in (SHAPES if level == 2 else LEVEL1):
            self._check_module(step.type, f"nodes[{step.index}].type", everybody if level == 2 else takers)
        for name in sorted(getattr(step.data, "secrets", ())):
            self._check_secret(name, at_name(Finding(path, "", ""), data, f"secrets.{name}"), takers)

    def _check_package(self, pin: str, path: str, takers: Sequence[Taker]) -> None:
        """One node that has it is enough: the others are not given the step."""
        if takers and all(pin in taker.lacks for taker in takers):
            why = f": {takers[0].lacks[pin]}" if self._names_nodes else ""
            text = f"the package {pin} is not ready on {self._named([taker.id for taker in takers])}{why}"
            advice = f"`thaiyyal-node packages show {pin}` tells of each node."
            self.found.append(Finding(path, text, "package_missing", advice))

    def _check_connection(self, name: str, wanted: str, path: str) -> None:
        types = self._situation.connections
        if types.get(name) == wanted:
            return
        text, new = f"there is no connection {name[:100]}", shlex.quote(name[:100])
        if name in types:
            text, new = f"the connection {name} is of type {types[name]}, not {wanted}", "NAME"
        advice = f"`thaiyyal-node connections set {new} --type {wanted}` makes one."
        self.found.append(Finding(path, text, "connection_missing", advice))

    def _check_module(self, name: str, path: str, takers: Sequence[Taker]) -> None:
        """At level 2 a node loads a workflow whole or not at all, whichever of its steps it is given. The leader plans
        it: at level 1 it takes what it does not know for a write, which only for a pure step gives another plan."""
        leader, is_whole = self._situation.leader, self._plan.level == 2
        is_pure = any(means.step_types.get(name) == "pure" for means in self._situation.means)
        nodes = {taker.id: taker for taker in takers}
        is_labelled = bool(self._plan.definition.required_labels)  # then the leader plans without modules
        if leader is not None and (is_whole or is_pure) and not is_labelled:
            nodes[leader.id] = leader
        whose = (
            "the leader and every node that gets a step of this workflow need it"
            if is_whole and not is_labelled
            else "it is needed there"
        )
        advice = f"Start with `--load MODULE`: {whose}."
        missing = Finding(
            path, f"the Python step is not loaded on {{where}}: {name}", "module_missing", advice
        )
        self._ask(list(nodes.values()), lambda means: iter(() if name in means.step_types else [missing]))

    def _check_secret(self, name: str, place: Finding, takers: Sequence[Taker]) -> None:
        if name not in self._situation.secrets and name not in self._situation.links:
            self.found += self._of_secret(name, place, None)
        else:
            self._ask(takers, lambda means: self._of_secret(name, place, means))

    def _of_secret(self, name: str, place: Finding, means: Means | None) -> Iterator[Finding]:
        master = self._situation.secrets.get(name)
        if (store := self._situation.links.get(name)) is not None:
            if means is not None and {"*", self._situation.tenant}.isdisjoint(means.stores.get(store, ())):
                text = (
                    f"the secret {name} is linked to the store {store}, which the tenant has not on {{where}}"
                )
                advice = "Start with `--secret-stores FILE` that declares it."
                yield replace(place, message=text, code="store_unknown", advice=advice)
        elif master is None:
            advice = f"`thaiyyal-node secret set {name}` keeps one."
            yield replace(place, message=f"there is no secret {name}", code="secret_missing", advice=advice)
        elif means is not None and master not in means.masters:
            text = f"the secret {name} cannot be opened on {{where}}"
            yield replace(place, message=text, code="key_missing", advice=_GIVE_KEY)

    def _of_http(self, step: Step, means: Means) -> Iterator[Finding]:
        path, data, rules = f"nodes[{step.index}].data", step.data or {}, means.address_rules()
        url, name, named = data.get("url"), data.get("client"), None
        if not rules.allow_http:
            advice = "Start with `--allow-http`, or give the step the queue of a worker that has it."
            yield Finding(f"{path}.url", "requests are not allowed on {where}", "http_not_allowed", advice)
        if type(url) is not str or has_template(name):
            return
        if name is not None:
            if self._situation.connections.get(name) == HTTP:
                return  # `connections test` judges its address, for which it may have an allowance
            client = means.clients.get(name)
            if client is None:
                known = f", or name one of {', '.join(sorted(means.clients)[:10])}" if means.clients else ""
                advice = (
                    f"`thaiyyal-node connections set {shlex.quote(name[:100])} --type http` makes one. "
                    f"Or: Start with `--http-clients FILE` that has it{known}."
                )
                text = f"no such HTTP client is known on {{where}}: {name[:80]}"
                yield Finding(f"{path}.client", text, "http_client_unknown", advice)
                return
            named = NamedClient(client.base_url)
            for secret in client.secrets:
                yield from self._of_secret(secret, Finding(f"{path}.client", "", ""), means)
        if self._plan.level == 2 and has_template(url):
            origin = _ORIGIN.match(url)
            if named is None and origin is None:
                return
            url = "" if named is not None or origin is None else origin[1]
        try:
            url = address_of({"url": url}, named) if self._plan.level == 2 else url
            check_url(url, rules)
        except StepFailed as error:
            yield Finding(f"{path}.url", str(error), "url_refused")
        except UrlRefused as error:
            reason = re.sub(r" \(set allow_\w+=true to permit\)", "", refusal_without_secrets(error, url))
            text = f"the address is refused on {{where}}: {reason}"
            yield Finding(f"{path}.url", text, "url_refused", _to_let_through(url, rules))


_GIVE_KEY: Final = "Start with the `--master-key-file` that the other nodes have."


def _of_fields(step: PythonStep, means: Means) -> Iterator[Finding]:
    if lacks := step.lacks(means):
        text = f"on {{where}}, step type {step.name} needs {', '.join(lacks)}"
        yield Finding(f"{step.path}.data", text, "fields_missing", "Give it in the step's data.")


def _to_let_through(url: str, rules: Settings) -> str:
    for change, option in _LETS_THROUGH:
        try:
            check_url(url, replace(rules, **change))
        except UrlRefused:
            continue
        return f"Start with {f'`{option}`' if option[0] == '-' else option}, or take another address."
    return "Take another address, such as https://example.com/path."
