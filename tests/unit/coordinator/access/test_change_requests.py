"""Limits on pending change requests, and eviction of ended ones."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.state.auth.change_requests import (
    EXPIRED,
    ChangeRequest,
    ChangeRequests,
    RequestLimits,
    RequiredApproval,
)
from node.coordinator.state.refusal import Refusal
from tests.transcripts import transcribed

SAMPLE_REQUEST = ChangeRequest(
    "putValue",
    "PUT /v1/kv/a",
    "application/json",
    b"12345",
    Caller("jwt:art", "acme", "author", "jwt"),
    "the tenant",
    "",
    (RequiredApproval("all", 1, "finance"),),
    "k0",
    at=0.0,
    until=100.0,
)


def request(number: int, at: float = 0.0) -> ChangeRequest:
    return replace(SAMPLE_REQUEST, key=f"k{number}", at=at, until=at + 100.0)


def test_pending_requests_count_against_the_limit_until_they_expire() -> None:
    requests, limits = ChangeRequests(), RequestLimits(waiting_max=2)
    assert [requests.add("acme", request(number), limits) for number in (1, 2)] == [1, 2]
    with pytest.raises(Refusal, check=transcribed("2")) as refused:
        requests.add("acme", request(3, at=99.9), limits)
    assert refused.value.limit == "requests.waiting_max"
    assert requests.add("other", request(3), limits) == 1, "each tenant has its own"
    assert requests.add("acme", request(3, at=100.0), limits) == 3
    assert (requests["acme", 1].status, requests["acme", 1].body) == (EXPIRED, b"")


def test_the_total_size_of_pending_request_bodies_is_limited() -> None:
    requests, limits = ChangeRequests(), RequestLimits(waiting_bytes_max=10)
    for number in (1, 2):
        requests.add("acme", request(number), limits)
    with pytest.raises(Refusal, check=transcribed("10")) as refused:
        requests.add("acme", request(3), limits)
    assert refused.value.limit == "requests.waiting_bytes_max"


def test_an_ended_request_is_retained_until_its_keys_are_deleted() -> None:
    requests, limits = ChangeRequests(), RequestLimits(ended_kept=1)
    requests.add("acme", replace(request(0), encrypted_body=b"names its row"), limits)
    for number in (1, 2):
        requests.add("acme", request(number, at=number * 100.0), limits)
    assert [number for _, number in requests] == [1, 3]


def test_the_oldest_ended_requests_are_evicted() -> None:
    requests, limits = ChangeRequests(), RequestLimits(ended_kept=2)
    for number in range(5):
        requests.add("acme", request(number, at=number * 100.0), limits)
    assert [number for _, number in requests] == [4, 5]
