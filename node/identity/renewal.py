"""When a node's certificate is replaced by a new one. Rules without a clock: `now` is an argument.

Two thirds of a life are used, the last third is for trying: with 30 days a cluster may be without a leader for ten of
them before a certificate ends. What a certificate's life is, its signer decides.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final

from cryptography import x509

from node.identity.authority import BACKDATE

USED_PART: Final = 2 / 3
WARNING_PART: Final = 1 / 6
"""Of a life: a certificate that has no more left should have been renewed long ago."""


def certificate_lifetime(certificate: x509.Certificate) -> timedelta:
    """From its making to its end; it begins a little earlier, for clocks that are behind."""
    made_at = certificate.not_valid_before_utc + BACKDATE
    return max(certificate.not_valid_after_utc - made_at, timedelta(0))


def renewal_at(certificate: x509.Certificate) -> datetime:
    """From this moment on it should be replaced."""
    return certificate.not_valid_after_utc - certificate_lifetime(certificate) * (1 - USED_PART)


def is_overdue(certificate: x509.Certificate, now: datetime) -> bool:
    """Does it end soon although renewals have been tried for long?"""
    return now >= certificate.not_valid_after_utc - certificate_lifetime(certificate) * WARNING_PART


def retry_s(certificate: x509.Certificate, now: datetime, chance: float) -> float:
    """Until a renewal that failed is tried again: a twentieth of what is left, from a second to an hour. `chance`, in
    [0, 1), spreads the nodes of a cluster."""
    left_s = (certificate.not_valid_after_utc - now).total_seconds()
    return min(max(left_s / 20, 1.0), 3600.0) * (0.5 + chance / 2)
