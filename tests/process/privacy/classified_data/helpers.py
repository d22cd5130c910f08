"""Helpers that return raw responses and the audit records of reads."""

from __future__ import annotations

import json
import secrets
from contextlib import suppress
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.waiting import eventually

CLASSIFICATION = {
    "subject": "inputs.email",
    "inputs": {"email": {"class": "personal"}, "more": {"class": "personal"}, "n": {}},
}


class RawResponse(NamedTuple):
    status: int
    text: str
    request: str


def send_request(person, request, body=None, *, until=b""):
    """Send a request and return the raw response. With `until`, return the first line of the stream that
    contains it.
    """
    method, path = request.split()
    id, data = secrets.token_hex(8), body if isinstance(body, bytes | None) else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", "X-Request-Id": id, **person.headers}
    try:
        answer = urlopen(Request(person.node.address + path, data, headers, method=method), timeout=70)
    except HTTPError as error:
        answer = error
    with answer:
        text = next(line for line in answer if until in line) if until else answer.read()
        return RawResponse(answer.status, text.decode("utf-8", "replace"), id)


def audited_reads(admin):
    """Return the request ID of each audited read."""
    return [each["request"] for each in admin.get("/v1/audit?action=readData&limit=500")["records"]]


def erase(admin, subject):
    """Erase a data subject and wait until its keys are gone. The disks are scrubbed later."""
    admin.post("/v1/data/erasures", subject=subject, why="asked for", shared=True)
    eventually(lambda: not admin.post("/v1/data/find", subject=subject)["items"], what="the erasure")


def files_with(cluster, text):
    found = []
    for path in cluster.directory.rglob("*"):
        with suppress(FileNotFoundError):
            found += [path] if path.is_file() and text.encode() in path.read_bytes() else []
    return found
