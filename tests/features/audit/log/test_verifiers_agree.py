"""Tests that `audit verify` and an archive's `verify.py` give the same verdict for each damage.

The two were written independently from `FORMAT.md`. Each damage runs once. With `THAIYYAL_SOAK=1` it runs 50 times, or
500 times if it changes random bytes.
"""

from __future__ import annotations

import importlib.util
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import node.features.audit.log
from cli.main import main
from tests.features.audit.log.damage_cases import ALSO_TO_PROOFS, DAMAGES, Case, Damage, Parties
from tests.seeds import fresh_seed

pytestmark = pytest.mark.slow

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
Checker = Callable[[list[str]], Any]


@pytest.fixture(scope="module")
def parties(tmp_path_factory: pytest.TempPathFactory) -> Parties:
    return Parties(tmp_path_factory.mktemp("parties"))


@pytest.fixture(scope="module")
def enclosed() -> Checker:
    file = Path(node.features.audit.log.__file__).parent / "enclosed" / "verify.py"
    spec = importlib.util.spec_from_file_location("enclosed_verify", file)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module.main


def product(arguments: list[str]) -> Any:
    with pytest.raises(SystemExit) as ended:
        main(["audit", "verify", *arguments])
    return ended.value.code


def run_verifier(
    checker: Checker, arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> dict[str, Any]:
    """Return a verifier's JSON result without the human-readable messages."""
    capsys.readouterr()
    status = checker([*arguments, "--json"])
    out, err = capsys.readouterr()
    assert err == ""
    said = json.loads(out)
    assert status == (0 if said["sound"] else 1)
    said.pop("unchecked" if said["sound"] else "problem")
    return said


# A damaged byte can make the serial number of a certificate negative. Both checkers must then reject its signature.
@pytest.mark.filterwarnings("ignore:Parsed a serial number which wasn't positive")
@pytest.mark.parametrize(
    ("damage", "as_proof"),
    [
        *(pytest.param(each, False, id=each.__name__) for each in DAMAGES),
        *(pytest.param(each, True, id=f"proof_{each.__name__}") for each in ALSO_TO_PROOFS),
    ],
)
def test_both_verifiers_give_the_verdict_that_the_format_requires(
    damage: Damage,
    as_proof: bool,
    parties: Parties,
    enclosed: Checker,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    first = fresh_seed() if IS_SOAK else DAMAGES.index(damage)
    count = (500 if damage.__name__.startswith("bytes_") else 50) if IS_SOAK else 1
    wrong = []
    for seed in range(first, first + count):
        case = Case(parties, seed)
        outcome = damage(case)
        arguments = case.arguments(tmp_path / str(seed), as_proof=as_proof)
        ours, theirs = run_verifier(product, arguments, capsys), run_verifier(enclosed, arguments, capsys)
        verdict = None if ours["sound"] else (ours["kind"], ours["segment"])
        if ours == theirs and verdict in (outcome if isinstance(outcome, set) else {outcome}):
            shutil.rmtree(tmp_path / str(seed))
        else:  # Leave the files for debugging, because every run has new keys.
            wrong.append(
                f"{' '.join(arguments)}\n  due: {outcome}\n  audit verify: {ours}\n  verify.py: {theirs}"
            )
    assert not wrong, f"{len(wrong)} of {count}, from seed {first}:\n" + "\n".join(wrong[:5])
