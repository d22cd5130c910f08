"""Tests that a certificate is renewed after two thirds of its lifetime, regardless of other nodes' clocks."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509

from node.identity.authority import CertificateAuthority, make_key_and_csr, read_certificate
from node.identity.renewal import certificate_lifetime, is_overdue, renewal_at, retry_s

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def certificate(days: float) -> x509.Certificate:
    _, csr = make_key_and_csr("n1")
    return read_certificate(CertificateAuthority.create("c1", now=NOW).sign(csr, "n1", days, now=NOW))


@pytest.mark.parametrize("days", [30, 3, 30 / 86400])
def test_a_certificate_is_renewed_after_two_thirds_of_its_life(days: float) -> None:
    made = certificate(days)
    whole = timedelta(days=days)
    assert abs(certificate_lifetime(made) - whole) < timedelta(seconds=1)
    assert abs(renewal_at(made) - (NOW + whole * 2 / 3)) < timedelta(seconds=1)


def test_a_warning_comes_only_when_renewals_have_failed_for_long() -> None:
    made = certificate(30)
    assert not is_overdue(made, renewal_at(made))
    assert not is_overdue(made, NOW + timedelta(days=24))
    assert is_overdue(made, NOW + timedelta(days=26))
    assert is_overdue(made, NOW + timedelta(days=31))


def test_a_renewal_that_failed_is_tried_many_times_before_the_certificate_ends() -> None:
    for days in (30, 1, 60 / 86400):
        made = certificate(days)
        now, tries = renewal_at(made), 0
        while now < made.not_valid_after_utc:
            pause_s = retry_s(made, now, 0.99)
            assert 0.5 <= pause_s <= 3600
            now += timedelta(seconds=pause_s)
            tries += 1
        assert tries >= 10
        assert retry_s(made, renewal_at(made), 0.0) < retry_s(made, renewal_at(made), 0.9)
