"""Pure rules for when to renew a node's certificate.

Renewal starts after two thirds of the lifetime, which the signer chooses. With 30 days, a cluster can have no leader
for ten days before a certificate expires.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final

from cryptography import x509

from node.identity.authority import BACKDATE

USED_PART: Final = 2 / 3
WARNING_PART: Final = 1 / 6
"""The remaining fraction of the lifetime below which a renewal is overdue."""


def certificate_lifetime(certificate: x509.Certificate) -> timedelta:
    """Return the time from issue to expiry, excluding the backdating for slow clocks."""
    made_at = certificate.not_valid_before_utc + BACKDATE
    return max(certificate.not_valid_after_utc - made_at, timedelta(0))


def renewal_at(certificate: x509.Certificate) -> datetime:
    """Return the time from which the certificate should be renewed."""
    return certificate.not_valid_after_utc - certificate_lifetime(certificate) * (1 - USED_PART)


def is_overdue(certificate: x509.Certificate, now: datetime) -> bool:
    """Return whether the certificate is close to expiry, long after it should have been renewed."""
    return now >= certificate.not_valid_after_utc - certificate_lifetime(certificate) * WARNING_PART


def retry_s(certificate: x509.Certificate, now: datetime, chance: float) -> float:
    """Return the delay after a failed renewal: a twentieth of the remaining time, from one second to one hour.

    `chance`, in [0, 1), shortens it by up to half, so that nodes do not retry together.
    """
    left_s = (certificate.not_valid_after_utc - now).total_seconds()
    return min(max(left_s / 20, 1.0), 3600.0) * (0.5 + chance / 2)
