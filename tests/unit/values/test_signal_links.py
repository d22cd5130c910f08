"""Addresses for signals: who can make one, and for what it is good."""

from __future__ import annotations

from urllib.parse import unquote

import pytest

from node.values.signal_links import Bound, links_of, vouched_for

KEY, ID = b"k" * 32, "00019b2f0c1d2e3f4a5b6c7d8e"
LINKS = links_of(KEY, "https://flows.example.org", ID)


def parts_of(address: str) -> list[str]:
    return [unquote(part) for part in address.split("/")[-3:]]


@pytest.mark.parametrize("signal", ["paid", "approval:boss", "größe 5/7", "a%2Fb", "?#&", "x" * 200])
def test_an_address_says_which_signal_and_proves_it(signal: str) -> None:
    address = LINKS.address(signal)
    assert address.startswith(f"https://flows.example.org/v1/links/{ID}/")
    assert address.isascii()
    id, name, token = parts_of(address)
    assert (id, name) == (ID, signal)
    assert vouched_for(KEY, ID, signal, token) == Bound()


def test_usual_names_have_no_escapes_that_somebody_on_the_way_could_undo() -> None:
    assert "%" not in LINKS.address("approval:boss-2_a.b@c")


def test_the_token_of_one_signal_is_good_for_nothing_else() -> None:
    token = parts_of(LINKS.address("paid"))[2]
    assert not vouched_for(KEY, ID, "refunded", token)
    assert not vouched_for(KEY, ID[:-1] + "f", "paid", token)
    assert not vouched_for(b"o" * 32, ID, "paid", token)
    assert not any(
        vouched_for(KEY, ID, "paid", wrong) for wrong in ("", token[:-1], token + "0", token.upper(), "ü")
    )


def test_addresses_that_were_mailed_by_earlier_releases_stay_right() -> None:
    assert vouched_for(KEY, ID, "paid", "fbf1d86287e52a42b24c849f72cd79f7") == Bound()


@pytest.mark.parametrize(
    "bound", [Bound("ann@example.org"), Bound("", ()), Bound("Jörg <j@example.org>", (0, 70_000))]
)
def test_an_address_holds_whom_it_went_to_and_its_item(bound: Bound) -> None:
    address = LINKS.address("boss", bound)
    assert "%" not in address
    assert vouched_for(KEY, ID, "boss", parts_of(address)[2]) == bound


def test_what_an_address_holds_is_not_changed_or_taken_off() -> None:
    said, proof = parts_of(LINKS.address("boss", Bound("ann@example.org", (1,))))[2].split(".")
    others = [Bound("bob@example.org", (1,)), Bound("ann@example.org", (2,)), Bound("ann@example.org")]
    wrong = [f"{parts_of(LINKS.address('boss', other))[2].partition('.')[0]}.{proof}" for other in others]
    plain = parts_of(LINKS.address("boss"))[2]
    wrong += [proof, f".{proof}", f".{plain}", f"{said}.{plain}", f"{said}..{proof}", f"ü.{proof}"]
    assert [vouched_for(KEY, ID, "boss", token) for token in wrong] == [None] * len(wrong)
