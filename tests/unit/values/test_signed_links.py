"""Tests for creating signed links, and for the scope of their tokens."""

from __future__ import annotations

from urllib.parse import unquote

import pytest

from node.values.signed_links import LinkClaims, link_signer_for, verify_link_token

KEY, ID = b"k" * 32, "00019b2f0c1d2e3f4a5b6c7d8e"
LINKS = link_signer_for(KEY, "https://flows.example.org", ID)


def parts_of(address: str) -> list[str]:
    return [unquote(part) for part in address.split("/")[-3:]]


@pytest.mark.parametrize("signal", ["paid", "approval:boss", "größe 5/7", "a%2Fb", "?#&", "x" * 200])
def test_a_link_names_its_signal_and_has_a_valid_signature(signal: str) -> None:
    address = LINKS.url(signal)
    assert address.startswith(f"https://flows.example.org/v1/links/{ID}/")
    assert address.isascii()
    id, name, token = parts_of(address)
    assert (id, name) == (ID, signal)
    assert verify_link_token(KEY, ID, signal, token) == LinkClaims()


def test_common_names_need_no_percent_encoding() -> None:
    assert "%" not in LINKS.url("approval:boss-2_a.b@c")


def test_the_token_of_one_signal_is_good_for_nothing_else() -> None:
    token = parts_of(LINKS.url("paid"))[2]
    assert not verify_link_token(KEY, ID, "refunded", token)
    assert not verify_link_token(KEY, ID[:-1] + "f", "paid", token)
    assert not verify_link_token(b"o" * 32, ID, "paid", token)
    assert not any(
        verify_link_token(KEY, ID, "paid", wrong)
        for wrong in ("", token[:-1], token + "0", token.upper(), "ü")
    )


def test_links_from_earlier_releases_stay_valid() -> None:
    assert verify_link_token(KEY, ID, "paid", "fbf1d86287e52a42b24c849f72cd79f7") == LinkClaims()


@pytest.mark.parametrize(
    "bound",
    [LinkClaims("ann@example.org"), LinkClaims("", ()), LinkClaims("Jörg <j@example.org>", (0, 70_000))],
)
def test_a_link_carries_its_recipient_and_loop_item(bound: LinkClaims) -> None:
    address = LINKS.url("boss", bound)
    assert "%" not in address
    assert verify_link_token(KEY, ID, "boss", parts_of(address)[2]) == bound


def test_the_claims_of_a_link_cannot_be_changed_or_removed() -> None:
    claims, proof = parts_of(LINKS.url("boss", LinkClaims("ann@example.org", (1,))))[2].split(".")
    others = [
        LinkClaims("bob@example.org", (1,)),
        LinkClaims("ann@example.org", (2,)),
        LinkClaims("ann@example.org"),
    ]
    wrong = [f"{parts_of(LINKS.url('boss', other))[2].partition('.')[0]}.{proof}" for other in others]
    plain = parts_of(LINKS.url("boss"))[2]
    wrong += [proof, f".{proof}", f".{plain}", f"{claims}.{plain}", f"{claims}..{proof}", f"ü.{proof}"]
    assert [verify_link_token(KEY, ID, "boss", token) for token in wrong] == [None] * len(wrong)
