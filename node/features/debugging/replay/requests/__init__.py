"""What a step asks of the world, computed from its definition and its values: questions are not stored.

A recorded answer counts only for the question that it was given to. Nothing here does I/O, needs an event loop, or
calls a function of the user's.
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
