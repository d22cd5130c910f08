"""Parses and formats amounts of CPU, memory and custom resources, for policies, options and quotas."""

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
"""The smallest CPU request. Each step with `resources` is a process, so this limits a node's process count."""
millicpu_max: Final = 1_000_000_000
memory_min: Final = 64 * MIB
"""The smallest memory request, which is about what an idle runner needs."""
memory_max: Final = 1024**5
millicpu_default: Final = 1000
memory_default: Final = 2 * GIB
"""The CPU and memory defaults for `resources` equal what a step without `resources` may use."""
count_max: Final = 1_000_000_000
names_max: Final = 16
"""The maximum number of custom resource types for one step or node."""
meters_max: Final = meters.meters_max
meter_amount_max: Final = meters.amount_max

CPU: Final = "cpu"
MEMORY: Final = "memory"
MEMORY_MAX: Final = "memory_max"
SLOTS: Final = "slots"
NODES: Final = "nodes"
RESERVED_NAMES: Final = frozenset({CPU, MEMORY, MEMORY_MAX, SLOTS, NODES})
NAME: Final = meters.NAME
"""The pattern for the name of a custom resource or a meter."""

KIND_LABEL: Final = "class"
"""The label that holds a node's machine class."""
PREEMPTIBLE: Final = ("preemptible", "true")
"""The label of a node that its provider may reclaim."""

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
"""Synonyms and typos of `cpu` and `memory`. Fuzzy matching would mistake `gpu` and `tpu` for `cpu`."""
_LIMIT_WORDS: Final = frozenset({"max", "limit"})
_AMOUNT: Final = re.compile(r"\s*(-?[0-9]{1,20}(?:\.[0-9]{1,9})?)\s*([A-Za-z]{0,10})\s*")


class SizeInvalid(ValueError):
    """A resource amount is invalid. The message says how to fix it, and the caller adds the location."""


def parse_memory(value: object) -> int:
    """Parse `3GiB`, `512 MiB`, `1.5GB` or the Kubernetes form `4Gi` into bytes."""
    amount, unit = _amount(value, "a size such as 512MiB or 3GiB")
    if unit.lower() not in _UNITS:
        reason = f"has the unknown unit {unit!r}" if unit else "needs a unit"
        raise SizeInvalid(f"{reason}: use MiB, GiB or TiB (powers of 1024), or MB, GB or TB (powers of 1000)")
    size = int(amount * _UNITS[unit.lower()])
    if not memory_min <= size <= memory_max:
        raise SizeInvalid(f"must be from {memory_text(memory_min)} to {memory_text(memory_max)}")
    return size


def parse_cpu(value: object) -> int:
    """Parse `2`, `0.5` or the Kubernetes form `500m` into thousandths of a CPU core."""
    amount, unit = _amount(value, "a number of processors such as 2 or 0.5")
    if unit not in ("", "m"):
        raise SizeInvalid(f"has the unknown unit {unit!r}: write a number of processors such as 2 or 0.5")
    millicpu = round(amount if unit else amount * 1000)
    if not millicpu_min <= millicpu <= millicpu_max:
        raise SizeInvalid(f"must be from {cpu_text(millicpu_min)} to {cpu_text(millicpu_max)} processors")
    return millicpu


def parse_count(name: str, value: object) -> int:
    """Parse the count of a custom resource. Reject typos of `cpu` or `memory`, which no node would offer."""
    if name not in RESERVED_NAMES and (suggestion := _suggest_builtin_resource(name)):
        raise SizeInvalid(
            f"is unknown, and too similar to {suggestion} to be a custom resource; did you mean {suggestion!r}?"
        )
    if name in RESERVED_NAMES or not NAME.fullmatch(name):
        raise SizeInvalid(
            "is not a valid name for a custom resource: use up to 40 lowercase letters, digits and _, such as gpu. "
            f"These names are reserved: {', '.join(sorted(RESERVED_NAMES))}"
        )
    what = f"a whole number from 1 to {count_max}"
    amount, unit = _amount(value, what)
    if unit or amount != int(amount) or not 1 <= amount <= count_max:
        raise SizeInvalid(f"must be {what}")
    return int(amount)


def _suggest_builtin_resource(name: str) -> str:
    """Return whichever of `cpu`, `memory` and `memory_max` the name probably means, or ""."""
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
    """Format a byte count, such as `12 GiB`, `1.5 GiB` or `640 MiB`."""
    power = max([1, *(each for each in range(2, 6) if size >= 1024**each)])
    return f"{round(size / 1024**power, 2):g} {'KMGTP'[power - 1]}iB"


def cpu_text(millicpu: int) -> str:
    """Format a CPU amount in cores, such as `2` or `0.5`."""
    return f"{millicpu / 1000:.3f}".rstrip("0").rstrip(".")


def amounts_of(size: ResourceSize) -> dict[str, int]:
    """Return the amounts by name: thousandths of a core, bytes of memory, and custom resource counts."""
    return {CPU: size.millicpu, MEMORY: size.memory, **dict(size.counts)}


def amount_text(name: str, amount: int) -> str:
    """Format one entry of `amounts_of`, such as `2 processors`, `12 GiB` or `1 gpu`."""
    if name == CPU:
        return f"{cpu_text(amount)} processor{'' if amount == 1000 else 's'}"
    return memory_text(amount) if name == MEMORY else f"{amount} {name}"


def size_text(size: ResourceSize) -> str:
    """Format all amounts, such as `2 processors, 3 GiB, 1 gpu`."""
    return ", ".join(amount_text(name, amount) for name, amount in amounts_of(size).items())


def fits(size: ResourceSize, capacity: ResourceSize) -> bool:
    """Return whether every amount in `size` fits within `capacity`."""
    available = amounts_of(capacity)
    return all(amount <= available.get(name, 0) for name, amount in amounts_of(size).items())
