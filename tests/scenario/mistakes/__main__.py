"""Runs the mutants whose description matches a pattern, or all of them, and counts the verdicts.

With a pattern, the exempt mutants are listed as well as the survivors.
"""

import logging
import re
import sys
from collections import Counter

from tests.scenario.mistakes.corpus import originals
from tests.scenario.mistakes.exemptions import RULES
from tests.scenario.mistakes.mutations import mutants_of
from tests.scenario.mistakes.verdicts import SURVIVED, VERDICTS, judge


def main(pattern: str = "") -> int:
    logging.getLogger("workflow").addHandler(logging.NullHandler())
    counts: Counter[str] = Counter()
    for mutant in (each for original in originals().values() for each in mutants_of(original)):
        if re.search(pattern, str(mutant)):
            name, evidence = judge(mutant)
            counts[name] += 1
            if name == SURVIVED or (pattern and name in RULES):
                print(f"{name}: {mutant}: {evidence}", flush=True)
    for name in VERDICTS:
        print(f"{counts[name]:6} {'exempt: ' * (name in RULES)}{name}")
    print(f"{counts.total():6} mutants")
    return min(counts[SURVIVED], 1)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
