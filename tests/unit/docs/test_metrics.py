"""Checks that docs/reference/metrics.md matches the metric definitions."""

from __future__ import annotations

from tools.docs.metrics import DOCUMENT, document


def test_the_document_of_metrics_is_current() -> None:
    assert DOCUMENT.read_text() == document(), "run: python -m tools.docs.metrics"
