"""`packages` beside `nodes`: the versions that a workflow runs with, as `{"thaiyyal-postgres": "1.0.0"}`.

The loader writes those of its steps at the very beginning of the canonical definition, behind a space that no other
canonical definition has there. So they are part of the hash, are read without parsing the rest, and differ from a key
of this name that an editor has left in a payload.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from types import MappingProxyType
from typing import Any, Final

from workflow.decode import NumberText, fold, pairs_of
from workflow.definition import LoadError, Problem
from workflow.level2.types import SHAPES
from workflow.packages.described import Package
from workflow.steps.registry import LEVEL1
from workflow.trials.given import TRIAL_TYPES
from workflow.versions.meaning import parsed

Packages = Mapping[str, Package]
"""By pin; of one name the newest version comes first."""
NO_PACKAGES: Final[Packages] = MappingProxyType({})

KEY: Final = "packages"
HEAD: Final = '{ "packages":'
OF_A_PACKAGE: Final = "; a step of a package needs a cluster that has it (`thaiyyal-node packages list`)"
_PINNED: Final = re.compile(rb'\{ "packages":\{((?:"[a-z0-9-]+":"[\w.!+-]+",?)+)\},')
_VERSION: Final = re.compile(r"\d[\w.!+-]{0,99}")
_PAIR: Final = re.compile(r'"([^"]+)":"([^"]+)"')
_BUILT_IN: Final = frozenset({"", *LEVEL1, *SHAPES, *TRIAL_TYPES})


def pins_in(definition: bytes) -> tuple[str, ...]:
    """Those of a canonical definition, as `name==version`."""
    found = _PINNED.match(definition)
    return tuple(map("==".join, _PAIR.findall(found[1].decode()))) if found else ()


def with_pins(canonical: bytes, pins: tuple[str, ...]) -> bytes:
    """The definition with just these. Without any, its key `packages` stays, and means nothing."""
    if pins_in(canonical) == pins:
        return canonical
    if not pins:
        return b"{" + canonical[2:]
    rest = _members(pair for pair in pairs_of(parsed(canonical)) if pair[0] != KEY)
    return f"{HEAD}{_text(versions_of(pins))},{rest}}}".encode("utf-8", "backslashreplace")


def versions_of(pins: Iterable[str]) -> dict[str, str]:
    """As a workflow writes them."""
    return {name: version for name, _, version in (pin.partition("==") for pin in pins)}


def chosen_for(tree: Mapping[str, Any], packages: Packages, loaded: Collection[str]) -> list[Package]:
    """Those whose steps a parsed payload uses: in the versions that it names, else in the newest that has its steps.

    A type that is `loaded` stays the module's, unless its package is named or needed anyway. Raises LoadError."""
    used, written = own_names(tree), tree.get(KEY)
    named = (
        {_normal(name): (name, each) for name, each in written.items()} if isinstance(written, dict) else {}
    )
    wanted: dict[str, set[str]] = {}
    for package in packages.values() if used else ():
        if steps := used & package.steps.keys():
            wanted.setdefault(package.name, set()).update(steps)
    chosen = [
        _version([each for each in packages.values() if each.name == name], steps, named.get(name))
        for name, steps in sorted(wanted.items())
        if name in named or not steps.issubset(loaded)
    ]
    if chosen and written is not None and not isinstance(written, dict):
        raise _refusal(KEY, f"must be an object of versions, as {json.dumps(versions_of([chosen[0].pin]))}")
    for name in sorted(named.keys() - {each.name for each in packages.values()}) if chosen else ():
        text = f"the cluster has no package {name[:200]!r}; correct the name, take it out, or add the package"
        raise _refusal(f"{KEY}.{named[name][0][:200]}", text)
    return chosen


def usable_in(tree: Mapping[str, Any], packages: Packages) -> tuple[Packages, dict[str, Any]]:
    """For who goes on without what is not installed: (the packages of which the payload names no other version than
    there is, what its key `packages` has of them)."""
    written = tree.get(KEY)
    named = {_normal(name): each for name, each in written.items()} if isinstance(written, dict) else {}
    there = {name: version for name, version in named.items() if f"{name}=={version}" in packages}
    return {
        pin: each for pin, each in packages.items() if each.name in there or each.name not in named
    }, there


def named_in(definition: bytes) -> list[str]:
    """The pins that its key `packages` has the look of, whether or not they count."""
    written = parsed(definition).get(KEY)
    return [
        f"{_normal(name[:200])}=={version}"
        for name, version in (written.items() if isinstance(written, dict) else ())
        if type(version) is str and _VERSION.fullmatch(version)
    ]


def own_names(tree: Mapping[str, Any]) -> set[str]:
    """The step types of a parsed payload that are not built in. It need not be valid."""
    names = set()
    for nodes in _all(tree, "nodes", list):
        for node in nodes:
            for name in _all(node, "type", str):
                names.update(_all(node.get("data"), "step", str) if name == "task" else [name])
    return names - _BUILT_IN


def step_names(packages: Packages) -> Iterable[str]:
    """Of all versions."""
    return (name for package in packages.values() for name in package.steps)


def where_from(step_type: str) -> str:
    """The end of a sentence about an unknown type, if it has the look of a package's."""
    return OF_A_PACKAGE if "." in step_type else ""


def missing_text(pin: str) -> str:
    """For whoever needs a version that has gone, or has never come."""
    return f"the cluster has no package {pin}; an admin adds it with `thaiyyal-node packages add {pin}`"


def _version(versions: list[Package], steps: set[str], written: tuple[str, Any] | None) -> Package:
    if written is None:
        return next((each for each in versions if steps <= each.steps.keys()), versions[0])
    path, version = f"{KEY}.{written[0]}", written[1]
    if type(version) is not str or not _VERSION.fullmatch(version):
        text = f'must be one version as a text, such as "{versions[0].version}"; leave it out for the newest'
        raise _refusal(path, text)
    found = next((each for each in versions if each.version == version), None)
    if found is None:
        there = ", ".join(each.version for each in versions[:10])
        text = f"{missing_text(f'{versions[0].name}=={version}')}, or name a version that it has: {there}"
        raise _refusal(path, text)
    for step in sorted(steps - found.steps.keys()):
        other = next(each.version for each in versions if step in each.steps)
        raise _refusal(path, f"version {version} has no step type {step}; {other} has it")
    return found


def _refusal(path: str, text: str) -> LoadError:
    return LoadError(f"{path}: {text}", [Problem(path, text)])


def _all(tree: Any, key: str, kind: type) -> list[Any]:
    """Level 1 reads keys in any letter case."""
    pairs = pairs_of(tree) if isinstance(tree, dict) else ()
    return [value for name, value in pairs if type(value) is kind and fold(name) == key]


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _members(pairs: Iterable[tuple[str, Any]]) -> str:
    return ",".join([f"{_text(key)}:{_text(value)}" for key, value in pairs])


def _text(value: Any) -> str:
    """With the numbers and the repeated keys that it was written with."""
    if type(value) is NumberText:
        return value
    if type(value) is list:
        return f"[{','.join(map(_text, value))}]"
    return (
        f"{{{_members(pairs_of(value))}}}"
        if isinstance(value, dict)
        else json.dumps(value, ensure_ascii=False)
    )
