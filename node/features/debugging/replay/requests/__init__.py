"""Computes the external request that a step makes from its definition and values, since requests are not stored.

A recorded response is valid only for the same request. Start with `step_request.py` and `builder.py`. Nothing here does
I/O, needs an event loop or calls a user's function.
"""

from __future__ import annotations

from node.features.debugging.replay.requests.builder import build_step_request, has_external_effect
from node.features.debugging.replay.requests.services import ReplaySignedLinks, replay_services
from node.features.debugging.replay.requests.step_request import (
    ExternalStepRequest,
    RequestComparison,
    compare_requests,
)

__all__ = [
    "ExternalStepRequest",
    "ReplaySignedLinks",
    "RequestComparison",
    "build_step_request",
    "compare_requests",
    "has_external_effect",
    "replay_services",
]
