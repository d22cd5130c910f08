"""Addresses for signals: who can make one, and for what it is good."""

from __future__ import annotations

from urllib.parse import unquote

import pytest

from node.values.signed_links import LinkClaims, link_signer_for, verify_link_token

KEY, ID = b"k" * 32, "00019b2f0c1d2e3f4a5b6c7d8e"
LINKS = link_signer_for(KEY, "https://flows.example.org", ID)


def parts_of(address: str) -> list[str]:
    return [unquote(part) for part in address.split("/")[-3:]]


@pytest.mark.parametrize("signal", ["paid", "approval:boss", "größe 5/7", "a%2Fb", "?#&", "x" * 200])
def test_an_address_says_which_signal_and_proves_it(signal: str) -> None:
    address = LINKS.url(signal)
    assert address.startswith(f"https://flows.example.org/v1/links/{ID}/")
    assert address.isascii()
    id, name, token = parts_of(address)
    assert (id, name) == (ID, signal)
    assert verify_link_token(KEY, ID, signal, token) == LinkClaims()


def test_usual_names_have_no_escapes_that_somebody_on_the_way_could_undo() -> None:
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


def test_addresses_that_were_mailed_by_earlier_releases_stay_right() -> None:
    assert verify_link_token(KEY, ID, "paid", "fbf1d86287e52a42b24c849f72cd79f7") == LinkClaims()


@pytest.mark.parametrize(
    "bound",
    [LinkClaims("ann@example.org"), LinkClaims("", ()), LinkClaims("Jörg <j@example.org>", (0, 70_000))],
)
def test_an_address_holds_whom_it_went_to_and_its_item(bound: LinkClaims) -> None:
    address = LINKS.url("boss", bound)
    assert "%" not in address
    assert verify_link_token(KEY, ID, "boss", parts_of(address)[2]) == bound


def test_what_an_address_holds_is_not_changed_or_taken_off() -> None:
    said, proof = parts_of(LINKS.url("boss", LinkClaims("ann@example.org", (1,))))[2].split(".")
    others = [
        LinkClaims("bob@example.org", (1,)),
        LinkClaims("ann@example.org", (2,)),
        LinkClaims("ann@example.org"),
    ]
    wrong = [f"{parts_of(LINKS.url('boss', other))[2].partition('.')[0]}.{proof}" for other in others]
    plain = parts_of(LINKS.url("boss"))[2]
    wrong += [proof, f".{proof}", f".{plain}", f"{said}.{plain}", f"{said}..{proof}", f"ü.{proof}"]
    assert [verify_link_token(KEY, ID, "boss", token) for token in wrong] == [None] * len(wrong)
