"""Compiles the definitions of recorded executions for inspection, with stubs for Python and package steps."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from node.errors import Conflict
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.timeline import Timeline
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.packages.pins import Packages, pins_in
from node.language.packages.placeholders import placeholder_packages_for
from node.language.plan import Plan, compile_plan
from node.language.policies.node_labels import placeholder_step_type, placeholder_step_types
from node.language.steps.base import Settings
from node.language.steps.registry import V1_STEP_TYPES
from node.language.versions.fingerprint import parse_definition_json


def compile_for_inspection(
    payload: bytes, language: LanguageEnvironment, timelines: Iterable[Timeline]
) -> Plan:
    """Compile a recorded definition. Raises `Conflict` if it does not load.

    If it uses packages that `language` lacks, their stubs are built from the original plan in `timelines`.
    """
    own = {
        name: replace(placeholder_step_type(name, effect), parameters=parameters)
        for name, (effect, parameters) in language.own.items()
    }
    packages: Packages = {package.pin: package for package in language.packages}
    if not packages.keys() >= set(pins_in(payload)):
        packages = {**_removed_packages(payload, timelines), **packages}
    try:
        try:
            loaded = load(payload, registry={**V1_STEP_TYPES, **own}, for_others=True, packages=packages)
        except LoadError:  # it ran with modules that are missing or different on this node
            loaded = load(
                payload,
                registry=placeholder_step_types(parse_definition_json(payload)),
                for_others=True,
                packages=packages,
            )
        return compile_plan(loaded, Settings(**language.settings))
    except LoadError as error:
        raise Conflict(
            f"the definition of this execution cannot be loaded on this node: {error.text}"
        ) from None


def _removed_packages(payload: bytes, timelines: Iterable[Timeline]) -> Packages:
    for timeline in timelines:
        for definition in (timeline.definition, *(turn.base.definition for turn in timeline.turns)):
            if definition.payload == payload:
                return placeholder_packages_for(payload, definition.plan)
    return {}
