"""The extensions through which the core and other features protect classified values."""

from node.features.privacy.protection.key_lifecycle import KeyRowLifecycle
from node.features.privacy.protection.retention import LegalHoldRetention

__all__ = ["KeyRowLifecycle", "LegalHoldRetention"]
