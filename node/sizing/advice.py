"""The advice for one step: the 99th percentile of what its attempts needed and 15 %, as one would write it."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.sizing.needs import Needs, Spread, Wanted
from workflow import resources as sizes
from workflow.messages import ControlPlan, Resources, Size
from workflow.resources import GIB, MIB, cpu_text, memory_text

DAYS: Final = 14
ATTEMPTS_MIN: Final = 100
HEADROOM: Final = 1.15
_NEAR: Final = 1.25
"""What is asked for stays if it is enough, and at most so much more than is advised."""
SHARED_BYTES: Final = 2 * GIB
"""The address space of a shared runner, unless its node says otherwise."""
_NAMED_MAX: Final = 5

Verdict = Literal["keep", "change", "add", "slot", "too_few", "not_measured"]


class Asked(Struct, array_like=True, frozen=True):
    """A step of the current version. `with_steps`: the others that go to a worker with it; the last is measured."""

    workflow: str
    version: int
    step: str
    type: str
    resources: Resources | None = None
    writes: bool = False
    with_steps: tuple[str, ...] = ()  # the first few
    measured_with: str = ""  # the last of them, unless it is this one
    is_of_package: bool = False

    @property
    def wanted(self) -> Wanted:
        """Its attempts."""
        return Wanted(self.workflow, self.step, self.type, self.resources is not None)


class Advice(Struct, frozen=True):
    """`resources`: None where there is none to give. `why`: sentences."""

    verdict: Verdict
    why: list[str]
    resources: Resources | None = None


def asked_in(workflow: str, version: int, plan: ControlPlan) -> Iterator[Asked]:
    """Its steps, but for loops and those that only wait."""
    for segment in plan.segments:
        if segment.body is not None or (segment.effect == "wait" and len(segment.steps) == 1):
            continue
        *before, last = (
            Asked(workflow, version, plan.step_ids[at], plan.step_types[at]) for at in segment.steps
        )
        yield from (replace(asked, measured_with=last.step) for asked in before)
        yield replace(
            last,
            resources=segment.policy and segment.policy.resources,
            writes=segment.effect == "write",
            with_steps=tuple(asked.step for asked in before[:_NAMED_MAX]),
            is_of_package=bool(segment.package),
        )


def advice_for(asked: Asked, needs: Needs) -> Advice:
    """`needs`: of `asked.wanted`."""
    attempts, has = needs.memory.attempts, asked.resources
    if asked.measured_with:
        return Advice(
            "not_measured", [f"it goes to a worker with {asked.measured_with}, which has their figures"]
        )
    if asked.is_of_package:
        return Advice("not_measured", ["it runs in the host of its package, and cannot have `resources`"])
    if attempts < ATTEMPTS_MIN:
        where = "" if has is None else " with `resources`"
        why = [
            f"{attempts} of {ATTEMPTS_MIN} attempts{where} in {DAYS} days: {ATTEMPTS_MIN - attempts} are lacking"
        ]
        if needs.out_of_memory:
            why.append(f"{needs.out_of_memory} of them ran out of memory")
        return Advice("too_few", why)
    if has is None:
        return _of_shared(asked, needs)
    memory, why = _memory(has.size.memory, needs)
    millicpu, why_cpu = _cpu(has.size.millicpu, needs.cpu)
    advised, why_most = _with_most(asked, Size(millicpu, memory, has.size.counts), needs.memory)
    return Advice("keep" if advised == has else "change", [*why, why_cpu, *why_most], advised)


def _of_shared(asked: Asked, needs: Needs) -> Advice:
    memory = needs.memory
    millicpu, why_cpu = _cpu(0, needs.cpu)
    beside = (
        [f"the figures include {', '.join(asked.with_steps)}, which run with it"] if asked.with_steps else []
    )
    if memory.is_more:
        size = round_memory(max(2 * SHARED_BYTES, HEADROOM * memory.reached))
        why = (
            f"memory: {_of(memory.at_limit, memory)} ran out of it in a shared runner, which has "
            f"{memory_text(SHARED_BYTES)} of address space unless its node says otherwise; how much they need is not "
            "known, so try twice that"
        )
    elif not memory.percentile:
        why = "memory: not measured, as its attempts are too short; a runner of its own would only slow them down"
        return Advice("slot", [why, why_cpu, *beside])
    else:
        size = round_memory(HEADROOM * memory.percentile)
        why = (
            f"memory: at most {memory_text(memory.percentile)} in 99 % of {memory.attempts:,} attempts; that is of "
            "the whole runner, which it shares with other steps"
        )
        if memory.at_limit:
            why += f"; {memory.at_limit:,} ran out of it"
    advised, why_most = _with_most(asked, Size(millicpu, size), memory)
    is_big = size > SHARED_BYTES / 2 or needs.cpu.percentile > HEADROOM
    return Advice(
        "add" if is_big else "slot", [why, why_cpu, *(why_most if is_big else ()), *beside], advised
    )


def _memory(has: int, needs: Needs) -> tuple[int, list[str]]:
    memory = needs.memory
    if memory.is_more:
        size = max(has, round_memory(max(2 * memory.percentile, HEADROOM * memory.reached)))
        text = f"more than {memory_text(memory.percentile)}: {_of(memory.at_limit, memory)} ran out of it"
        return size, [f"memory: {text}, and how much they need is not known; {_then(size > has)}"]
    if not memory.percentile:
        return has, ["memory: not measured, as its attempts are too short"]
    why = [f"memory: {memory_text(memory.percentile)} are enough for 99 % of {memory.attempts:,} attempts"]
    if followed := needs.out_of_memory - memory.at_limit:
        why.append(f"{followed:,} ran out of memory, and count as what they needed when they were given more")
    if memory.at_limit:
        why.append(
            f"{memory.at_limit:,} needed more than {memory_text(memory.highest_limit)} or a lower limit"
        )
    needed = HEADROOM * memory.percentile
    return _unless_near(has, needed, round_memory(needed)), why


def _cpu(has: int, cpu: Spread) -> tuple[int, str]:
    if cpu.is_more:
        millicpu = max(has, round_cpu(1000 * max(2 * cpu.percentile, HEADROOM * cpu.reached)))
        text = f"more than {cpu_text(round(1000 * cpu.percentile))}: {_of(cpu.at_limit, cpu)} used all that they had"
        return millicpu, f"processors: {text}, and may have been slowed down; {_then(millicpu > has)}"
    needed = 1000 * HEADROOM * cpu.percentile
    used = cpu_text(10 * max(math.ceil(100 * round(cpu.percentile, 3)), 1))
    return _unless_near(
        has, needed, round_cpu(needed)
    ), f"processors: {used} are enough for 99 % of the attempts"


def _with_most(asked: Asked, size: Size, memory: Spread) -> tuple[Resources, list[str]]:
    """`memory_max` has room for the last hundredth, and is not lowered."""
    has = asked.resources
    most = has.memory_max if has is not None and has.memory_max > has.size.memory else 0
    rare = max(memory.highest, memory.highest_limit + 1)
    if rare <= size.memory:
        return Resources(size, max(size.memory, most)), []
    more = "more than " if memory.highest_limit >= memory.highest else ""
    text = f"the largest attempt needed {more}{memory_text(rare)}"
    if asked.writes:
        return Resources(size, max(size.memory, most)), [
            f"{text}, and would fail: a write gets no second try with more"
        ]
    if most < rare:
        most = round_memory(max(HEADROOM * memory.highest, 2 * memory.highest_limit))
    room = "lets it try with more" if more else "has room for it"
    return Resources(size, most), [f"{text}: this `memory_max` {room}"]


def _unless_near(has: int, needed: float, advised: int) -> int:
    return has if needed <= has <= _NEAR * advised and has else advised


def _of(count: int, spread: Spread) -> str:
    return f"{count:,} of {spread.attempts:,} attempts"


def _then(is_raised: bool) -> str:
    return (
        "try twice as much, and look again"
        if is_raised
        else "it asks for more than they had; look again later"
    )


def round_memory(size: float) -> int:
    """Up, to one of four steps between powers of two: 640 MiB, 1.5 GiB, 12 GiB."""
    size = min(max(size, sizes.memory_min), sizes.memory_max)
    step = 1 << (int(size).bit_length() - 3)
    return math.ceil(size / step) * step


def round_cpu(millicpu: float) -> int:
    """Up, to a tenth; or to quarters up to 2, halves up to 4, and whole ones."""
    if millicpu <= sizes.millicpu_min:
        return sizes.millicpu_min
    step = 250 if millicpu <= 2000 else 500 if millicpu <= 4000 else 1000
    return min(math.ceil(millicpu / step) * step, sizes.millicpu_max)


def written(resources: Resources) -> dict[str, float | str]:
    """As it stands in a policy."""
    size = resources.size
    policy: dict[str, float | str] = {
        sizes.CPU: size.millicpu / 1000 if size.millicpu % 1000 else size.millicpu // 1000,
        sizes.MEMORY: _memory_written(size.memory),
    }
    if resources.memory_max > size.memory:
        policy[sizes.MEMORY_MAX] = _memory_written(resources.memory_max)
    return policy | dict(size.counts)


def line_of(resources: Resources) -> str:
    """To be pasted into a policy."""
    return f'"resources": {json.dumps(written(resources))}'


def _memory_written(size: int) -> str:
    """Without rounding."""
    if size >= GIB and size % (GIB // 4) == 0:
        return f"{size / GIB:.2f}".rstrip("0").rstrip(".") + "GiB"
    unit, name = (MIB, "MiB") if size % MIB == 0 else (10**9, "GB") if size % 10**8 == 0 else (10**6, "MB")
    return f"{size / unit:.6f}".rstrip("0").rstrip(".") + name
