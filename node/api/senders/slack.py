"""Recognizes requests from Slack, and builds the responses that its slash commands and interactions require."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.api.responses.replies import Reply
from node.language.v2.steps.http_response_bodies import media_type

RESPONSE_WAIT_S: Final = 2.0
"""The longest wait for a workflow's result. Slack gives up after 3 seconds, which include the network delay."""

_SKIPPED: Final = b"The workflow was not started, because it is already running. Try again later."


def is_from_slack(headers: Mapping[str, str]) -> bool:
    """Return whether the request claims to come from Slack. The signature is not verified here."""
    return "x-slack-signature" in headers


def is_interactive(headers: Mapping[str, str]) -> bool:
    """Return whether a user is waiting for the response. Slack sends those requests as forms, and events as JSON."""
    is_form = media_type(headers.get("content-type", "")) == "application/x-www-form-urlencoded"
    return is_form and is_from_slack(headers)


def acknowledgement(*, is_skipped: bool = False) -> Reply:
    """Return the response to an interactive request. Slack requires status 200, and shows any body to the user."""
    return Reply(_SKIPPED if is_skipped else b"", content_type="text/plain; charset=utf-8")
