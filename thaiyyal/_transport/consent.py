"""The request fields with which a caller accepts a dangerous effect, such as a repeated write."""

from __future__ import annotations


def consent(**fields: bool) -> dict[str, bool]:
    """Return the fields that are true. The others are not sent, because release 0.23.0 rejects unknown fields."""
    return {name: True for name, is_given in fields.items() if is_given}
