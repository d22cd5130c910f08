"""Processors, memory and countable things, as people write them and read them: in policies, options and quotas."""

from __future__ import annotations

import difflib
import re
from decimal import Decimal
from typing import Final

from node.language.messages import ResourceSize
from thaiyyal.contract import meters

MIB: Final = 1024**2
GIB: Final = 1024**3
millicpu_min: Final = 100
"""Each step with `resources` is a process: this bounds how many a node has."""
millicpu_max: Final = 1_000_000_000
memory_min: Final = 64 * MIB
"""A runner needs about so much before it runs anything."""
memory_max: Final = 1024**5
millicpu_default: Final = 1000
memory_default: Final = 2 * GIB
"""Both of a step whose `resources` leave them out: what a step without `resources` may use."""
count_max: Final = 1_000_000_000
names_max: Final = 16
"""Countable things of one step, or of one node."""
meters_max: Final = meters.meters_max
meter_amount_max: Final = meters.amount_max

CPU: Final = "cpu"
MEMORY: Final = "memory"
MEMORY_MAX: Final = "memory_max"
SLOTS: Final = "slots"
NODES: Final = "nodes"
RESERVED_NAMES: Final = frozenset({CPU, MEMORY, MEMORY_MAX, SLOTS, NODES})
NAME: Final = meters.NAME
"""Of a countable thing, and of a meter."""

KIND_LABEL: Final = "class"
"""The label that says of which kind a node is."""
PREEMPTIBLE: Final = ("preemptible", "true")
"""The label of a node that may be taken away."""

_UNITS: Final = {
    **{f"{letter}b": 1000**power for power, letter in enumerate("kmgtp", 1)},
    **{f"{letter}{end}": 1024**power for power, letter in enumerate("kmgtp", 1) for end in ("i", "ib")},
}
_SYNONYMS: Final = {
    **dict.fromkeys(
        ("cpu", "cpus", "cup", "vcpu", "vcpus", "millicpu", "core", "cores", "processor", "processors"), CPU
    ),
    **dict.fromkeys(("memory", "mem", "ram"), MEMORY),
}
"""Likeness cannot tell for `cpu`: `gpu` and `tpu` are as near to it as any slip."""
_LIMIT_WORDS: Final = frozenset({"max", "limit"})
_AMOUNT: Final = re.compile(r"\s*(-?[0-9]{1,20}(?:\.[0-9]{1,9})?)\s*([A-Za-z]{0,10})\s*")


class SizeInvalid(ValueError):
    """The text says what is wrong and what to write; whoever catches it adds where it stood."""


def parse_memory(value: object) -> int:
    """Bytes of `3GiB`, `512 MiB`, `1.5GB`, or `4Gi` as Kubernetes writes it."""
    amount, unit = _amount(value, "a size such as 512MiB or 3GiB")
    if unit.lower() not in _UNITS:
        reason = f"has the unknown unit {unit!r}" if unit else "needs a unit"
        raise SizeInvalid(f"{reason}: write MiB, GiB or TiB (by 1024), or MB, GB or TB (by 1000)")
    size = int(amount * _UNITS[unit.lower()])
    if not memory_min <= size <= memory_max:
        raise SizeInvalid(f"must be from {memory_text(memory_min)} to {memory_text(memory_max)}")
    return size


def parse_cpu(value: object) -> int:
    """Thousandths of a processor of `2`, `0.5`, or `500m` as Kubernetes writes it."""
    amount, unit = _amount(value, "a number of processors such as 2 or 0.5")
    if unit not in ("", "m"):
        raise SizeInvalid(f"has the unknown unit {unit!r}: write a number of processors such as 2 or 0.5")
    millicpu = round(amount if unit else amount * 1000)
    if not millicpu_min <= millicpu <= millicpu_max:
        raise SizeInvalid(f"must be from {cpu_text(millicpu_min)} to {cpu_text(millicpu_max)} processors")
    return millicpu


def parse_count(name: str, value: object) -> int:
    """How many of a countable thing. A slip of `cpu` or `memory` is none: no node would ever have it."""
    if name not in RESERVED_NAMES and (suggestion := _suggest_builtin_resource(name)):
        raise SizeInvalid(
            f"is unknown, and too like {suggestion} to name something countable; did you mean {suggestion!r}?"
        )
    if name in RESERVED_NAMES or not NAME.fullmatch(name):
        raise SizeInvalid(
            "is no name for something countable: write up to 40 small letters, digits and _, such as gpu, "
            f"and none of {', '.join(sorted(RESERVED_NAMES))}"
        )
    what = f"a whole number from 1 to {count_max}"
    amount, unit = _amount(value, what)
    if unit or amount != int(amount) or not 1 <= amount <= count_max:
        raise SizeInvalid(f"must be {what}")
    return int(amount)


def _suggest_builtin_resource(name: str) -> str:
    """`cpu`, `memory` or `memory_max`; "": none of them."""
    text = name[:40].lower()
    words = re.split(r"[^a-z]+", text)
    first = next((word for word in words if word not in _LIMIT_WORDS | {"min", "num", "n"}), "")
    if first in _SYNONYMS:
        is_bound = _SYNONYMS[first] == MEMORY and not _LIMIT_WORDS.isdisjoint(words)
        return MEMORY_MAX if is_bound else _SYNONYMS[first]
    return next(iter(difflib.get_close_matches(text, (MEMORY, MEMORY_MAX), 1, 0.8)), "")


def _amount(value: object, what: str) -> tuple[Decimal, str]:
    text = f"{value:.9f}" if type(value) is float else str(value)
    found = _AMOUNT.fullmatch(text) if type(value) in (str, int, float) else None
    if found is None:
        raise SizeInvalid(f"must be {what}")
    return Decimal(found[1]), found[2]


def memory_text(size: float) -> str:
    """`12 GiB`, `1.5 GiB`, `640 MiB`."""
    power = max([1, *(each for each in range(2, 6) if size >= 1024**each)])
    return f"{round(size / 1024**power, 2):g} {'KMGTP'[power - 1]}iB"


def cpu_text(millicpu: int) -> str:
    """`2`, `0.5`."""
    return f"{millicpu / 1000:.3f}".rstrip("0").rstrip(".")


def amounts_of(size: ResourceSize) -> dict[str, int]:
    """By name: thousandths of processors, bytes of memory, and what is counted."""
    return {CPU: size.millicpu, MEMORY: size.memory, **dict(size.counts)}


def amount_text(name: str, amount: int) -> str:
    """One of `amounts_of`: `2 processors`, `12 GiB`, `1 gpu`."""
    if name == CPU:
        return f"{cpu_text(amount)} processor{'' if amount == 1000 else 's'}"
    return memory_text(amount) if name == MEMORY else f"{amount} {name}"


def size_text(size: ResourceSize) -> str:
    """`2 processors, 3 GiB, 1 gpu`."""
    return ", ".join(amount_text(name, amount) for name, amount in amounts_of(size).items())


def fits(size: ResourceSize, capacity: ResourceSize) -> bool:
    """Is there room for all of it?"""
    available = amounts_of(capacity)
    return all(amount <= available.get(name, 0) for name, amount in amounts_of(size).items())
