"""Tests thaiyyal-s3 against SeaweedFS."""

import asyncio
import gzip
import hashlib
import os
from functools import partial
from urllib.request import Request, urlopen

import pytest

import thaiyyal_s3
from tests.packages.failures import connection_test_error, failing, is_in_doubt
from tests.packages.servers.scripted import scripted
from tests.support.servers.s3_store import ACCESS_KEY, SECRET_KEY, WEED, presigned_url, s3_store
from tests.transcripts import transcribed
from thaiyyal import File
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_s3 import S3, copy, delete, link, list_objects, read, write


@pytest.fixture(scope="module")
def fields(tmp_path_factory):
    if WEED is None:
        pytest.skip("needs SeaweedFS")
    with s3_store(tmp_path_factory.mktemp("s3") / "store") as url:
        urlopen(Request(presigned_url("PUT", url, "shop"), method="PUT")).close()
        yield {"url": url, "bucket": "shop", "access_key": ACCESS_KEY, "secret_key": SECRET_KEY}


@pytest.fixture
async def step(fields):
    async with opened(S3(**fields)) as connection:
        yield partial(run_step, connection=connection)


async def test_a_file_comes_back_as_it_was_written(step, fields):
    async with opened(S3(**fields)) as store:
        assert await store.test() == transcribed("shop", "127.0.0.1")
    key, content = "odd/a b+c%20;?#தையல்.bin", gzip.compress(os.urandom(100_000))
    written = await step(write, File(content, "image/png"), key=key, metadata={"order": "7"})
    got = await step(read, key=key)
    assert (got["file"], got["file"].type, got["file"].name) == (content, "image/png", key[4:])
    assert (got["etag"], got["metadata"], got["next"]) == (written["etag"], {"order": "7"}, None)
    assert [each["key"] for each in (await step(list_objects, prefix="odd/"))["objects"]] == [key]
    assert (await step(write, got, key="passed-on"))["etag"] == written["etag"]
    with failing("not_text"):
        await step(read, key=key, encoding="utf-8")


async def test_content_overrides_the_input_and_null_content_is_rejected(step):
    await step(write, "input", key="a.json", content={"ä": 1})
    assert (await step(read, key="a.json", encoding="utf-8"))["text"] == '{"ä":1}'
    with failing("invalid_data"):
        await step(write, "input", key="a.json", content=None)


async def test_a_repeated_write_is_recognised_and_another_is_refused(step):
    assert await step(write, "a", key="once", overwrite=False) == await step(
        write, "a", key="once", overwrite=False
    )
    with failing("already_exists"):
        await step(write, "b", key="once", overwrite=False)
    for _ in range(2):
        await step(copy, key="once", to="twice")
    for _ in range(2):
        await step(delete, key="once")
    assert (await step(read, key="twice"))["file"] == b"a"
    with failing("not_found", "shop/once"):
        await step(read, key="once")


async def test_a_large_object_is_read_in_parts_or_not_at_all(step, monkeypatch):
    monkeypatch.setattr(thaiyyal_s3.connection, "file_bytes_max", 1000)
    await step(write, content := os.urandom(1001), key="large")
    with failing("result_too_large", "limit.*after"):
        await step(read, key="large")
    first = await step(read, key="large", limit=1000)
    rest = await step(read, key="large", limit=1000, after=first["next"])
    assert (first["file"] + rest["file"], rest["size"], rest["next"]) == (content, 1001, None)
    await step(write, b"", key="empty")
    assert (await step(read, key="empty", limit=5))["file"] == b""


async def test_a_long_list_comes_in_pages_or_not_at_all(step, monkeypatch):
    keys = [f"many/{at:02}" for at in range(20)]
    await asyncio.gather(*(step(write, "x", key=key) for key in [*keys, "many/more/a"]))
    first = await step(list_objects, prefix="many/", recursive=False, limit=15)
    rest = await step(list_objects, prefix="many/", recursive=False, limit=15, after=first["next"])
    assert [each["key"] for each in first["objects"] + rest["objects"]] == keys
    assert (rest["folders"], rest["next"]) == (["many/more/"], None)
    monkeypatch.setattr(thaiyyal_s3, "rows_max", 20)
    with failing("result_too_large"):
        await step(list_objects, prefix="many/")


async def test_presigned_urls_work_without_credentials(step):
    urlopen(
        Request(
            (await step(link, key="by link", method="PUT"))["url"],
            b"abc",
            {"content-type": "a/b"},
            method="PUT",
        )
    ).close()
    with urlopen((await step(link, key="by link"))["url"]) as got:
        assert got.read() == b"abc"


async def test_connection_errors_name_their_field(fields, step):
    for name, value in (
        ("secret_key", "wrong"),
        ("secret_key", None),
        ("access_key", "wrong"),
        ("bucket", "none"),
        ("bucket", "s3://a"),
    ):
        assert (await connection_test_error(S3(**fields | {name: value}))).field == name
    for wrong in ({"key": "in/../out"}, {"key": "/"}, {"metadata": {"a": "b\r\nc: d"}}):
        with failing("invalid_data"):
            await step(write, "a", **{"key": "a", **wrong})


async def test_aws_configuration_of_the_host_is_ignored(fields, monkeypatch, tmp_path):
    (tmp_path / "config").write_text("[broken")
    async with scripted() as other:
        of_aws = {
            "ACCESS_KEY_ID": ACCESS_KEY,
            "SECRET_ACCESS_KEY": SECRET_KEY,
            "PROFILE": "none",
            "DEFAULTS_MODE": "auto",
        }
        of_aws |= dict.fromkeys(("CONFIG_FILE", "SHARED_CREDENTIALS_FILE"), str(tmp_path / "config"))
        of_aws |= dict.fromkeys(("ENDPOINT_URL", "EC2_METADATA_SERVICE_ENDPOINT"), other.url)
        for name, value in of_aws.items():
            monkeypatch.setenv(f"AWS_{name}", value)
        monkeypatch.setenv("http_proxy", other.url)
        monkeypatch.setenv("no_proxy", "")
        async with opened(S3(url=fields["url"], bucket="shop")) as anonymous:
            with failing("permission_denied"):
                await run_step(list_objects, connection=anonymous)
    assert not other.requests


async def test_a_bucket_in_the_host_is_checked_before_it_is_dialled():
    async with scripted() as server:
        store = S3(url=f"http://localhost:{server.port}", bucket="shop", bucket_in="host")
        refusal = await connection_test_error(store, allowed=[f"localhost:{server.port}"])
    assert refusal.message == transcribed(f"shop.localhost:{server.port}")


async def test_unexpected_responses_fail_and_redirects_are_not_followed():
    async with scripted(200, "<html></html>") as server, opened(S3(url=server.url, bucket="shop")) as store:
        for status, headers, code, expected in (
            (200, {}, "connection_failed", transcribed()),
            (301, {"x-amz-bucket-region": "eu-west-1"}, "connection_failed", transcribed("eu-west-1")),
            (307, {"location": server.url}, "connection_failed", transcribed()),
            (500, {}, "outcome_unknown", transcribed(500)),
            (None, {}, "outcome_unknown", transcribed()),
        ):
            server.status, server.headers = status, headers
            with failing(code, check=expected) as caught:
                await run_step(write, "a", key="a", connection=store)
            assert is_in_doubt("s3.write", caught.value) == (status != 301)
    assert len(server.requests) == 5


async def test_the_status_499_of_a_proxy_leaves_a_write_in_doubt():
    async with scripted(499, "") as server, opened(S3(url=server.url, bucket="shop")) as store:
        for attempt, code in ((1, "refused"), (2, "connection_failed")):
            with failing(code) as caught:
                await run_step(delete, key="a", connection=store, ctx=Context(attempt=attempt))
            assert is_in_doubt("s3.delete", caught.value)


async def test_a_rejected_retry_leaves_the_earlier_attempt_in_doubt():
    async with scripted(body="") as server, opened(S3(url=server.url, bucket="shop")) as store:
        for function, fields in ((write, {"content": "a"}), (copy, {"to": "b"}), (delete, {})):
            for server.status, code in ((429, "rate_limited"), (403, "permission_denied")):
                with failing(code):
                    await run_step(function, key="a", connection=store, **fields)
                with failing("connection_failed", str(server.status)) as caught:
                    await run_step(function, key="a", connection=store, ctx=Context(attempt=2), **fields)
                assert caught.value.retryable == (server.status == 429)


async def test_a_store_that_ignores_preconditions_is_not_asked_to_overwrite():
    async with scripted(200, "") as server, opened(S3(url=server.url, bucket="shop")) as store:
        server.headers = {"etag": f'"{hashlib.md5(b"first", usedforsecurity=False).hexdigest()}"'}
        with failing("already_exists") as caught:
            await run_step(write, "second", key="a", overwrite=False, connection=store)
        assert not is_in_doubt("s3.write", caught.value)
        assert (await run_step(write, "first", key="a", overwrite=False, connection=store))["size"] == 5
    assert [each.method for each in server.requests] == ["HEAD", "HEAD"]


async def test_an_object_that_appears_after_the_check_is_not_overwritten(step, monkeypatch):
    await step(write, "a", key="raced")
    monkeypatch.setattr(thaiyyal_s3, "_existing_object", lambda *_: asyncio.sleep(0))
    await step(write, "a", key="raced", overwrite=False)
    with failing("already_exists"):
        await step(write, "b", key="raced", overwrite=False)


async def test_a_deletion_succeeds_if_the_store_reports_the_key_as_missing():
    async with scripted(404) as server, opened(S3(url=server.url, bucket="shop")) as store:
        server.body = "<Error><Code>NoSuchKey</Code><Message>No such key.</Message></Error>"
        assert await run_step(delete, key="a", connection=store) == {"key": "a"}
        for server.body, code in (
            ("<Error><Code>NoSuchBucket</Code></Error>", "connection_failed"),
            ("", "not_found"),
        ):
            with failing(code):
                await run_step(delete, key="a", connection=store)
