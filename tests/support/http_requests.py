"""Sends HTTP requests with urllib, without leaving an error's response open."""

from io import BytesIO
from typing import Any
from urllib import request
from urllib.error import HTTPError


def urlopen(*args: Any, **options: Any) -> Any:
    """Call urllib's `urlopen`. An `HTTPError` has its body in memory, and need not be closed.

    Python warns when it collects an open `HTTPError`, which fails whichever test is running at that time.
    """
    try:
        return request.urlopen(*args, **options)
    except HTTPError as error:
        with error:
            body = BytesIO(error.read())
        copy = HTTPError(error.url, error.code, str(error.reason), error.headers, None)
        copy.close()
        copy.fp = copy.file = body
        raise copy from None
