"""Runs a mutant, and decides whether it is caught, harmless, exempt or a survivor."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import NamedTuple

from tests.scenario.mistakes.comparison import has_failed, wrong_behaviour
from tests.scenario.mistakes.corpus import Original
from tests.scenario.mistakes.exemptions import RULES, Case
from tests.scenario.mistakes.mutations import Mutant
from tests.scenario.mistakes.simulation import Outcome, Refused, Registered, register, run

SURVIVED, FAILED, REFUSED, SAME = "survived", "failed", "refused", "same"
VERDICTS = (SURVIVED, *RULES, FAILED, REFUSED, SAME)
"""All verdicts, worst first. An exempt mutant has the name of its rule."""


class Verdict(NamedTuple):
    name: str
    evidence: str = ""


@cache
def baseline(original: Original) -> tuple[Registered, list[Outcome]]:
    """Return the registered original, and its outcome on each sample."""
    registered = register(original, original.workflow)
    return registered, [run(registered, sample) for sample in original.samples]


def judge(mutant: Mutant) -> Verdict:
    """Return the worst verdict of a mutant on the samples that it affects."""
    return min(_verdicts(mutant), key=lambda verdict: VERDICTS.index(verdict.name))


def _verdicts(mutant: Mutant) -> Iterator[Verdict]:
    outcomes, runner = baseline(mutant.original)[1], _runner(mutant)
    for number in range(len(outcomes)) if mutant.sample is None else [mutant.sample]:
        expected, found = outcomes[number], runner(number)
        if found is None:
            yield Verdict(REFUSED)
        elif evidence := wrong_behaviour(expected, found):
            case = Case(mutant, expected, found, lambda other, number=number: _runner(other)(number))
            yield Verdict(
                next((name for name, applies in RULES.items() if applies(case)), SURVIVED), evidence
            )
        else:
            yield Verdict(FAILED if has_failed(expected, found) else SAME)


def _runner(mutant: Mutant) -> Callable[[int], Outcome | None]:
    """Return a function that runs the mutant on the sample with a given number. It returns None for a refusal."""
    original, registered = mutant.original, baseline(mutant.original)[0]
    if mutant.sample is None:
        try:
            registered = register(original, mutant.applied_to(original.workflow))
        except Refused:
            return lambda _: None

    def outcome(number: int) -> Outcome | None:
        try:
            return run(registered, mutant.changed_sample(number))
        except Refused:
            return None

    return outcome
