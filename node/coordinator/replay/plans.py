"""Definitions of recorded executions, compiled for whoever looks at them: Python steps and those of packages are
stand-ins."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from node.coordinator.replay.process.messages import Language
from node.coordinator.replay.timeline import Timeline
from node.errors import Conflict
from workflow.definition import LoadError
from workflow.node_labels import stand_in, stand_ins
from workflow.packages.pins import Packages, pins_in
from workflow.packages.removed import stand_ins_for
from workflow.payload import load
from workflow.plan import Plan, compile_plan
from workflow.steps.base import Settings
from workflow.steps.registry import LEVEL1
from workflow.versions.meaning import parsed


def compiled(payload: bytes, language: Language, timelines: Iterable[Timeline]) -> Plan:
    """`timelines`: where its plan of then is looked for, if it has packages that `language` lacks. Raises Conflict."""
    own = {
        name: replace(stand_in(name, effect), parameters=parameters)
        for name, (effect, parameters) in language.own.items()
    }
    packages: Packages = {package.pin: package for package in language.packages}
    if not packages.keys() >= set(pins_in(payload)):
        packages = {**_removed_packages(payload, timelines), **packages}
    try:
        try:
            loaded = load(payload, registry={**LEVEL1, **own}, for_others=True, packages=packages)
        except LoadError:  # it ran with modules that this node has not, or has otherwise
            loaded = load(payload, registry=stand_ins(parsed(payload)), for_others=True, packages=packages)
        return compile_plan(loaded, Settings(**language.settings))
    except LoadError as error:
        raise Conflict(f"the definition of this execution does not load here: {error.text}") from None


def _removed_packages(payload: bytes, timelines: Iterable[Timeline]) -> Packages:
    for timeline in timelines:
        for definition in (timeline.definition, *(turn.base.definition for turn in timeline.turns)):
            if definition.payload == payload:
                return stand_ins_for(payload, definition.plan)
    return {}
