"""Tests the detection of data subjects and personal data in text."""

from __future__ import annotations

import os
import random
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable

import pytest
from stdnum import luhn

from node.features.privacy.subject_requests.pii_patterns import (
    PII_PATTERNS,
    PiiEvidence,
    find_pii,
    subject_matcher,
)

ORDINARY: dict[str, Callable[[random.Random], object]] = {
    "uuid": lambda rng: str(uuid.UUID(int=rng.getrandbits(128))).upper(),
    "hash": lambda rng: rng.randbytes(13).hex().upper(),
    "seconds": lambda rng: rng.randrange(1_700_000_000, 1_900_000_000),
    "milliseconds": lambda rng: rng.randrange(17 * 10**11, 19 * 10**11),
    "time": lambda rng: f"2026-03-04T10:{rng.randrange(60):02}:00.{rng.randrange(10**9):09}Z",
    "amount": lambda rng: rng.randrange(10**12) / 100,
    "share": lambda rng: rng.random(),
    "invoice": lambda rng: f"260304-{rng.randrange(10**4):04}",
    "order": lambda rng: rng.randrange(10**8, 10**9),
    "customer": lambda rng: rng.randrange(10**10, 10**12),
    "parcel": lambda rng: rng.randrange(4 * 10**15, 5 * 10**15),
    "package": lambda rng: f"react@18.2.{rng.randrange(99)} logo@2x.png git@example.org:shop.git",
}
EXAMPLES = {
    "IBAN": ("to", "pay to DE89 3704 0044 0532 0130 00 EUR"),
    "card number": ("cardNumber", "4111-1111-1111-1111"),
    "Belgian national number": ("niss", "85.07.30-033.28"),
    "Brazilian CPF": ("note", "CPF: 390.533.447-05."),
    "British NHS number": ("nhs_no", "943 476 5919"),
    "Canadian SIN": ("sin", "123-456-782"),
    "Dutch BSN": ("bsn", "111222333"),
    "Finnish personal identity code": ("hetu", "131052-308T"),
    "French NIR": ("nir", "2 95 10 99 126 111 93"),
    "German tax id": ("tax_id", "36574261809"),
    "Indian Aadhaar": ("aadhaar", "2341 2341 2346"),
    "Italian fiscal code": ("code", "RCCMNL83S18D969H"),
    "Polish PESEL": ("pesel", "44051401359"),
    "Spanish DNI": ("dni", "54362315K"),
    "Swedish personal number": ("personnummer", "880320-0016"),
    "Swiss AHV number": ("ahv", "756.9217.0769.85"),
    "mail address": ("note", "Ask <Zoë@example.org>."),
}


def detected_patterns(field: str, values: Iterable[object]) -> list[str]:
    weighed: dict[str, PiiEvidence] = defaultdict(PiiEvidence)
    for value in values:
        for seen in find_pii(field, str(value)):
            weighed[seen.pattern.name].add(seen)
    return [name for name, evidence in weighed.items() if evidence.is_enough]


@pytest.mark.parametrize("name", ["mail address", *[form.name for form in PII_PATTERNS]])
def test_one_value_is_enough_if_its_pattern_or_a_keyword_identifies_it(name: str) -> None:
    field, text = EXAMPLES[name]
    assert detected_patterns(field, [text]) == [name]


def test_a_wrong_check_digit_is_no_alarm() -> None:
    assert detected_patterns("card", ["4111 1111 1111 1112", "DE88370400440532013000"]) == []


def test_numbers_without_a_keyword_need_six_distinct_values() -> None:
    cards = [f"{begin}{luhn.calc_check_digit(str(begin))}" for begin in range(4 * 10**14, 4 * 10**14 + 6)]
    assert detected_patterns("n", cards[:5] * 10) == []
    assert detected_patterns("n", cards) == ["card number"]


@pytest.mark.parametrize("field", ORDINARY)
def test_ordinary_ids_times_and_amounts_raise_no_alarm(field: str) -> None:
    rng = random.Random(1)
    for count in (1, 5, 10, 50) * (250 if os.environ.get("THAIYYAL_SOAK") else 5):
        assert detected_patterns(field, [ORDINARY[field](rng) for _ in range(count)]) == []


@pytest.mark.parametrize(
    ("subject", "has_it", "has_another"),
    [
        (
            "Ann@example.org",
            "to <ANN@Example.org>.",
            "joann@example.org jo.ann@example.org ann@example.org.uk",
        ),
        ("ann@example.org", "?to=ann%40example.org&", "ann@exampleXorg"),
        ("4711 08", "no. 471108.", "1471108 0.471108 471108.5 a471108f"),
        ("DE89370400440532013000", "DE89 3704 0044 0532 0130 00", "DE893704004405320130001"),
        ("Zoë Lee", "dear ZOE\u0308\n Lee,", "Zoë Leeds"),
        ("山田", "私は山田です", "山本"),
    ],
)
def test_a_subject_is_found_however_it_is_written_and_only_whole(
    subject: str, has_it: str, has_another: str
) -> None:
    assert subject_matcher(subject)(has_it)
    assert not subject_matcher(subject)(has_another)
