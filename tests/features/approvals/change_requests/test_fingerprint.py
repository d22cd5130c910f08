"""Tests the stored fingerprint by which a resent call finds its change request."""

from node.api.change_requests.capture import CapturedCall


def test_the_fingerprint_equals_the_one_that_release_0_22_stores():
    call = CapturedCall(
        "putSecret", "PUT", "/v1/secrets/schlüssel", "application/json", b"{}", (("Node", "n1"),)
    )
    assert call.fingerprint() == "fabe0dcbf3d2009573d298d6b567bc74dbddfda1b45de08fbbed9a0f6538a2a9"
