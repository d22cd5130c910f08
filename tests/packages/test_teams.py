"""Tests the Teams cards that a webhook receives."""

import pytest

from tests.packages.failures import failing, is_in_doubt
from tests.packages.servers.scripted import scripted
from thaiyyal.testing import opened, run_step
from thaiyyal_teams import Teams, post, post_card


@pytest.fixture
async def hook():
    async with scripted(202, "") as server:
        yield server


@pytest.fixture
async def teams(hook):
    async with opened(Teams(url=f"{hook.url}/invoke?sp=%2Frun&sig=a-b_c")) as connection:
        yield connection


async def test_user_text_is_never_interpreted_as_markup(hook, teams):
    text = "[pay](x) <at>ada@example.test</at> {{DATE(2020-01-01T00:00:00Z)}}"
    fields = {
        "facts": {"*Paid*": True},
        "links": {"Open": "https://example.test"},
        "mention": ["ada@example.test"],
    }
    assert await run_step(post, title="_T_", text=f"{text}\n- b", connection=teams, **fields) == {
        "status": 202
    }
    card = hook.last["attachments"][0]["content"]
    *lines, mention = card["body"]
    runs = [[run["text"] for run in line["inlines"] if run["type"] == "TextRun"] for line in lines]
    assert ["".join(line) for line in runs] == ["_T_", text, "- b", "*Paid*: true"]
    assert not any("{{" in run or "<at>" in run for run in runs[1])
    assert [each["text"] for each in card["msteams"]["entities"]] == [mention["text"]]
    assert card["actions"][0]["url"] == "https://example.test"
    assert hook.requests[0].raw_path == "/invoke?sp=%2Frun&sig=a-b_c"


async def test_what_teams_would_drop_later_is_refused_at_once(hook, teams):
    for step, wrong in (
        (post, {"text": "த" * 9000}),
        (post, {"text": "a", "mention": ["Ada"]}),
        (post_card, {"card": {}}),
    ):
        with failing("invalid_data"):
            await run_step(step, connection=teams, **wrong)
    assert not hook.requests


@pytest.mark.parametrize(
    ("body", "code"),
    [("Microsoft Teams endpoint returned HTTP error 429", "rate_limited"), ("<html>", "connection_failed")],
)
async def test_an_error_in_a_200_response_is_a_failure(hook, teams, body, code):
    hook.status, hook.body = 200, body
    with failing(code) as caught:
        await run_step(post, text="a", connection=teams)
    assert is_in_doubt("teams.post", caught.value) == (code != "rate_limited")


async def test_the_connection_test_does_not_run_the_flow(hook, teams):
    assert "answers" in await teams.test()
    assert [(each.method, each.raw_path) for each in hook.requests] == [("HEAD", "/")]
