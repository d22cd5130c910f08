"""The extensions through which the core and other features protect classified values."""

from node.features.privacy.protection.data_access import ClassifiedDataAccess
from node.features.privacy.protection.guard import ClassificationGuard
from node.features.privacy.protection.input_classifier import InputClassification
from node.features.privacy.protection.key_lifecycle import KeyRowLifecycle
from node.features.privacy.protection.masking import ReleasedReaderKeys
from node.features.privacy.protection.retention import LegalHoldRetention

__all__ = [
    "ClassificationGuard",
    "ClassifiedDataAccess",
    "InputClassification",
    "KeyRowLifecycle",
    "LegalHoldRetention",
    "ReleasedReaderKeys",
]
