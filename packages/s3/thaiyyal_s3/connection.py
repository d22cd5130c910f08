"""The connection to an S3 bucket.

botocore signs requests and parses responses in threads. It reads no local configuration, and opens no socket.
"""

from __future__ import annotations

import asyncio
import io
import os
import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Literal

import botocore.session
from botocore import UNSIGNED
from botocore.awsrequest import AWSResponse
from botocore.config import Config
from botocore.configprovider import BOTOCORE_DEFAUT_SESSION_VARIABLES, ConfigValueStore, ConstantProvider
from botocore.credentials import CredentialResolver
from botocore.exceptions import ClientError, ParamValidationError
from botocore.loaders import Loader
from botocore.parsers import ResponseParserError
from urllib3 import HTTPResponse

from thaiyyal import Connection, ConnectionFailed, Secret, StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.files import file_bytes_max
from thaiyyal_kit.retry_after import requested_delay_s, with_retry_after
from thaiyyal_kit.sockets import Unanswered, excerpt
from thaiyyal_kit.tls import Tls
from thaiyyal_kit.web import Web, checked_headers

calls_max: Final = 8  # Concurrent calls per connection. Further calls wait.

_FIELDS: Final = {
    "InvalidAccessKeyId": "access_key",
    "SignatureDoesNotMatch": "secret_key",
    "ExpiredToken": "session_token",
    "InvalidToken": "session_token",
    "NoSuchBucket": "bucket",
    "AuthorizationHeaderMalformed": "region",
}
_BY_STATUS: Final = {
    403: ("permission_denied", "check the keys, and what they may do in the bucket"),
    404: ("not_found", "check the key"),
    409: ("conflict", "try again, with a retry policy"),
    412: ("already_exists", "choose another key, or set overwrite"),
    416: ("out_of_range", "give an after that is less than its size"),
    429: ("rate_limited", "try again later, with a retry policy"),
}
# These codes are the ones that botocore retries. They can come with the status 400.
_TRANSIENT_CODES: Final = frozenset(
    {"BadDigest", "PriorRequestNotComplete", "RequestTimeout", "RequestTimeoutException"}
)
_THROTTLING_CODES: Final = frozenset(
    {
        "BandwidthLimitExceeded",
        "EC2ThrottledException",
        "LimitExceededException",
        "ProvisionedThroughputExceededException",
        "RequestLimitExceeded",
        "RequestThrottled",
        "RequestThrottledException",
        "SlowDown",
        "ThrottledException",
        "Throttling",
        "ThrottlingException",
        "TooManyRequestsException",
        "TransactionInProgressException",
    }
)
# Ignore ~/.aws/models.
_MODELS: Final = Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)


class S3(Connection):
    """A bucket in Amazon S3 or in an S3-compatible store.

    Attributes:
        bucket: The bucket name.
        access_key: The access key ID. Without keys, requests are anonymous.
        secret_key: The secret access key.
        session_token: The session token of temporary credentials.
        region: The region of the bucket.
        url: The endpoint URL of a store other than Amazon S3, without the bucket name.
        bucket_in: Where the URL names the bucket. Defaults to the host for Amazon S3, and to the path otherwise.
        tls: Whether to verify the server's certificate for an https URL.
        ca: The certificate of a private CA, as PEM text.
        timeout_s: The timeout for each request, in seconds.
    """

    bucket: str
    access_key: str | None = None
    secret_key: Secret | None = None
    session_token: Secret | None = None
    region: str = "us-east-1"
    url: str | None = None
    bucket_in: Literal["host", "path"] | None = None
    tls: Tls = "verify"
    ca: str | None = None
    timeout_s: float = 120

    def addresses(self) -> Sequence[tuple[str, int]]:
        """Return the addresses to check in advance. A host name that includes the bucket is checked on connecting."""
        return () if self.bucket_in == "host" else super().addresses()

    async def open(self) -> None:
        self._check_fields()
        url = (
            self.url
            or f"https://s3.{self.region}.amazonaws.com{'.cn' if self.region.startswith('cn-') else ''}"
        )
        self._web = Web(self, url, tls=self.tls, ca=self.ca, timeout_s=self.timeout_s)
        self._loop = asyncio.get_running_loop()
        self.client = await asyncio.to_thread(self._client, url)
        self._threads = ThreadPoolExecutor(calls_max, "s3")

    async def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        await self._web.close()
        self.client.close()

    async def test(self) -> str:
        if "Name" not in await self.call("list_objects_v2", MaxKeys=1):
            raise self.not_understood()
        return f"bucket {self.bucket} at {self._web.host}, {self._web.security}"

    async def call(self, operation: str, **fields: Any) -> Any:
        """Call an S3 operation on the bucket, omitting fields that are None. Raises StepFailed."""
        given = {name: value for name, value in fields.items() if value is not None}
        method = getattr(self.client, operation)
        try:
            return await self._loop.run_in_executor(
                self._threads, lambda: method(Bucket=self.bucket, **given)
            )
        except ParamValidationError as error:
            raise invalid(excerpt(str(error))) from None
        except ResponseParserError:
            raise self.not_understood() from None
        except ClientError as error:
            raise self._failure(error.response, given.get("CopySource", given).get("Key", "")) from None

    def not_understood(self) -> ConnectionFailed:
        text = f"{self._web.host} does not answer as S3 does: give as url the store's API, not its console"
        return ConnectionFailed(text, field="url", retryable=False)

    def _check_fields(self) -> None:
        for field, pattern in {"bucket": r"\w[\w.-]{0,254}", "region": r"[A-Za-z0-9-]{1,63}"}.items():
            if not re.fullmatch(pattern, getattr(self, field), re.ASCII):
                text = f"{field} is not a valid {field} name: give the name alone, without a scheme or a path"
                raise ConnectionFailed(text, field=field, retryable=False)
        if bool(self.access_key) != bool(self.secret_key):
            field = "secret_key" if self.access_key else "access_key"
            raise ConnectionFailed(
                f"{field} is missing: give both keys, or none", field=field, retryable=False
            )
        for field in ("access_key", "session_token"):
            checked_headers({"authorization": getattr(self, field) or ""}, field=field)

    def _client(self, url: str) -> Any:
        settings = {name: default for name, (_, _, default, _) in BOTOCORE_DEFAUT_SESSION_VARIABLES.items()}
        settings |= {
            "config_file": os.devnull,
            "credentials_file": os.devnull,
            "ignore_configured_endpoint_urls": True,
        }
        session = botocore.session.Session()
        store = ConfigValueStore({name: ConstantProvider(value) for name, value in settings.items()})
        session.register_component("config_store", store)
        session.register_component("credential_provider", CredentialResolver([]))
        session.register_component("data_loader", _MODELS)
        is_in_host = self.bucket_in == "host" or not (self.bucket_in or self.url)
        client = session.create_client(
            "s3",
            region_name=self.region,
            endpoint_url=url,
            aws_access_key_id=self.access_key or None,
            aws_secret_access_key=self.secret_key or None,
            aws_session_token=self.session_token or None,
            config=Config(
                signature_version="s3v4" if self.access_key else UNSIGNED,
                s3={"addressing_style": "virtual" if is_in_host else "path"},
                retries={"total_max_attempts": 1},
                proxies={},
                # Many stores do not support trailing checksums.
                request_checksum_calculation="when_required",
                response_checksum_validation="when_required",
            ),
        )
        client.meta.events.register("before-send", self._send)
        return client

    def _send(self, request: Any, **_: Any) -> Any:
        """Send a request through `Web` instead of botocore's HTTP client. This runs in a thread."""
        headers = {
            name: value.decode() if isinstance(value, bytes) else value
            for name, value in request.headers.items()
            if name.lower() != "expect"
        }
        body = request.body.read() if hasattr(request.body, "read") else request.body or b""
        asked = self._web.request(request.method, request.url, headers, body, file_bytes_max)
        answer = asyncio.run_coroutine_threadsafe(asked, self._loop).result(2 * self.timeout_s)
        region = answer.headers.get("x-amz-bucket-region", self.region)
        if 300 <= answer.status <= 400 and region != self.region:
            text = f"the bucket {self.bucket} is in {excerpt(region)}: set region to that value"
            raise ConnectionFailed(text, field="region", retryable=False)
        if 300 <= answer.status < 400:
            raise self._web.failure(answer, credential="secret_key")
        raw = HTTPResponse(io.BytesIO(answer.body), preload_content=False)
        return AWSResponse(request.url, answer.status, answer.headers, raw)

    def _failure(self, response: Any, key: str) -> StepFailed:
        error, status = response.get("Error", {}), response["ResponseMetadata"]["HTTPStatusCode"]
        said = f"{self.bucket}/{key}: " + excerpt(f"{error.get('Code') or status} ({error.get('Message')})")
        if field := _FIELDS.get(error.get("Code")):
            return no_effect(ConnectionFailed(f"{said}: check {field}", field=field, retryable=False))
        delay_s = requested_delay_s(response["ResponseMetadata"].get("HTTPHeaders", {}))
        status = 429 if error.get("Code") in _THROTTLING_CODES else status
        if (status >= 500 and status != 501) or status == 408 or error.get("Code") in _TRANSIENT_CODES:
            return with_retry_after(Unanswered(said), delay_s)
        code, advice = _BY_STATUS.get(status, ("refused", "correct the step's fields"))
        failure = StepFailed(f"{said}: {advice}", code=code, retryable=status in (409, 429))
        return with_retry_after(failure if status == 499 else no_effect(failure), delay_s)
