"""Recognizes requests from Twilio, and builds the response that its incoming messages and calls require."""

from __future__ import annotations

from collections.abc import Mapping

from node.api.responses.replies import Reply


def is_from_twilio(headers: Mapping[str, str]) -> bool:
    """Return whether the request claims to come from Twilio. The signature is not verified here."""
    return "x-twilio-signature" in headers


def acknowledgement() -> Reply:
    """Return an empty TwiML document. Twilio logs a JSON response as error 12300."""
    return Reply(b'<?xml version="1.0" encoding="UTF-8"?><Response/>', content_type="text/xml; charset=utf-8")
