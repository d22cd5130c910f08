"""Tests thaiyyal-llm against llama.cpp."""

import pytest

from node.worker.python_steps.package_meters import unreported_meters
from tests.packages.failures import connection_test_error, failing
from tests.packages.servers.llm import GGUF, LLAMA, llama
from tests.packages.servers.scripted import ScriptedServer, scripted
from tests.transcripts import transcribed
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_llm import Llm, chat, embed, extract

SHAPE = {
    "type": "object",
    "properties": {"kind": {"enum": ["bill", "order"]}},
    "required": ["kind"],
    "additionalProperties": False,
}


@pytest.fixture(scope="module")
def fields():
    if LLAMA is None or not GGUF.exists():
        pytest.skip("needs llama.cpp and gguf")
    with llama() as found:
        yield found


@pytest.fixture
async def llm(fields):
    async with opened(Llm(**fields)) as connection:
        yield connection


def chat_response(**message):
    return {"choices": [{"message": message, "finish_reason": "stop"}]}


async def test_a_chat_returns_its_text_and_counts_all_input_tokens(llm):
    arguments = {"prompt": "Hi", "options": {"grammar": 'root ::= "Grüße"'}, "connection": llm}
    alone = await run_step(chat, **arguments)
    assert (alone["text"], alone["complete"], alone["model"]) == ("Grüße", True, "tiny")
    history = [{"role": "user", "content": "x" * 100}, {"role": "assistant", "content": "y" * 100}]
    longer = await run_step(chat, system="z" * 100, history=history, **arguments)
    assert longer["tokens"]["input"] > alone["tokens"]["input"] + 300


async def test_nothing_is_cut_silently(llm):
    with failing("result_too_large", "max_tokens"):
        await run_step(chat, prompt="Hi", max_tokens=5, temperature=0, connection=llm)
    got = await run_step(chat, prompt="Hi", max_tokens=5, temperature=0, partial=True, connection=llm)
    assert (got["complete"], got["tokens"]["output"]) == (False, 5)
    with failing("refused", "context size"):
        await run_step(chat, prompt="x" * 5000, connection=llm)


async def test_an_extracted_value_has_the_shape(llm):
    got = await run_step(extract, prompt="Please pay", schema=SHAPE, temperature=0, connection=llm)
    assert got["value"] in ({"kind": "bill"}, {"kind": "order"})


async def test_vectors_come_in_the_order_of_their_texts(llm):
    one, other = (await run_step(embed, texts=["one", "another"], connection=llm))["vectors"]
    (again,) = (await run_step(embed, texts=["another"], connection=llm))["vectors"]
    assert one != pytest.approx(again, abs=0.01) == other


async def test_the_connection_test_reports_the_host_and_its_security():
    async with scripted(400, {"error": {"message": "a"}}) as server, opened(Llm(url=server.url)) as llm:
        assert await llm.test() == transcribed("127.0.0.1", "TLS")


async def test_connection_errors_name_their_field(fields, llm):
    result = await llm.test()
    assert "127.0.0.1" in result
    assert llm.web.security in result
    for name, value in (("token", "wrong"), ("token", None), ("url", fields["url"] + "x")):
        assert (await connection_test_error(Llm(**fields | {name: value}))).field == name
    for step, wrong in (
        (chat, {"options": {"stream": True}}),
        (chat, {"images": [b"a"]}),
        (extract, {"schema": {"type": "text"}}),
    ):
        with failing("invalid_data"):
            await run_step(step, prompt="a", connection=llm, **wrong)


async def test_nothing_of_the_environment_is_used_and_no_redirect_followed(monkeypatch):
    async with scripted(200, chat_response(content="a")) as server, scripted() as other:
        for name in ("API_KEY", "ADMIN_KEY", "ORG_ID", "PROJECT_ID", "CUSTOM_HEADERS"):
            monkeypatch.setenv(f"OPENAI_{name}", "x-of: the-machine")
        for name in ("OPENAI_BASE_URL", "http_proxy", "all_proxy"):
            monkeypatch.setenv(name, other.url)
        monkeypatch.setenv("no_proxy", "")
        async with opened(Llm(url=f"{server.url}/v1?api-version=1", model="m")) as llm:
            await run_step(chat, prompt="a", images=[b"GIF89a"], connection=llm)
            server.status, server.headers = 307, {"location": other.url}
            with failing("connection_failed", check=transcribed()):
                await run_step(chat, prompt="a", connection=llm)
    first, _ = server.requests
    assert first.raw_path == "/v1/chat/completions?api-version=1"
    assert b"data:image/gif;base64,R0lGODlh" in server.bodies[0]
    assert "machine" not in str(first.headers)
    assert "authorization" not in first.headers
    assert not other.requests


async def test_a_service_that_ignores_the_schema_is_found_out():
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        for server.body in (
            chat_response(content='{"kind": "poem"}'),
            chat_response(content="Sure!"),
            {"choices": []},
        ):
            with failing("invalid_answer"):
                await run_step(extract, prompt="a", schema=SHAPE, connection=llm)
        server.body = chat_response(refusal="no")
        with failing("refused"):
            await run_step(extract, prompt="a", schema=SHAPE, connection=llm)
        server.body = chat_response(content='```json\n{"kind": "bill"}\n```')
        assert (await run_step(extract, prompt="a", schema=SHAPE, connection=llm))["value"] == {
            "kind": "bill"
        }
        with failing("invalid_data", check=transcribed()):
            await run_step(extract, prompt="a", schema={"$ref": f"{server.url}/schema"}, connection=llm)
    assert {each.path for each in server.requests} == {"/chat/completions"}


async def test_an_aborted_response_or_an_invalid_date_is_rejected():
    async with scripted() as server, opened(Llm(url=server.url, model="a")) as llm:
        for end, code in (("model_length", "result_too_large"), ("error", "invalid_answer")):
            server.body = {"choices": [{"message": {"content": "The sum is 1"}, "finish_reason": end}]}
            with failing(code):
                await run_step(chat, prompt="Hi", connection=llm)
        server.body = chat_response(content='{"due": "next week"}')
        with failing("invalid_answer", "due"):
            await run_step(
                extract, prompt="Hi", schema={"properties": {"due": {"format": "date"}}}, connection=llm
            )


async def test_content_that_is_a_list_of_parts_gives_its_text_without_the_reasoning():
    thinking = {"type": "thinking", "thinking": [{"type": "text", "text": "Let me see."}]}
    parts = [thinking, {"type": "text", "text": '{"kind": '}, {"type": "text", "text": '"bill"}'}]
    async with (
        scripted(200, chat_response(content=parts)) as server,
        opened(Llm(url=server.url, model="m")) as llm,
    ):
        assert (await run_step(extract, prompt="a", schema=SHAPE, connection=llm))["value"] == {
            "kind": "bill"
        }
        for content, code in (
            ([{"type": "refusal", "refusal": "no"}], "refused"),
            ([thinking], "invalid_answer"),
            ([{"type": "text", "text": 1}], "invalid_answer"),
        ):
            server.body = chat_response(content=content)
            with failing(code):
                await run_step(chat, prompt="a", connection=llm)


USAGE = {"prompt_tokens": 30, "completion_tokens": 12, "total_tokens": 42}
METERS = {"llm_tokens": 42, "llm_input_tokens": 30, "llm_output_tokens": 12}


async def test_every_step_meters_its_tokens_once():
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        server.body = chat_response(content='{"kind": "bill"}') | {"usage": USAGE}
        for step, fields in ((chat, {}), (extract, {"schema": SHAPE})):
            result = await run_step(step, prompt="a", connection=llm, ctx=(ctx := Context()), **fields)
            assert ctx.meters == METERS
            assert unreported_meters("thaiyyal-llm==1.0.0", result) == METERS
            assert unreported_meters("thaiyyal-llm==1.1.0", result) == {}
        server.body = {"data": [{"embedding": [0.5]}], "usage": {"prompt_tokens": 7}}
        result = await run_step(embed, texts=["a"], connection=llm, ctx=(ctx := Context()))
        assert ctx.meters == {"llm_tokens": 7, "llm_input_tokens": 7}
        assert unreported_meters("thaiyyal-llm==1.0.0", result) == ctx.meters


async def test_a_step_that_rejects_the_response_still_meters_its_tokens():
    cut_off = {"choices": [{"message": {"content": "{"}, "finish_reason": "length"}]}
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        for body, code in (
            (chat_response(content='{"kind": "poem"}'), "invalid_answer"),
            ({"choices": []}, "invalid_answer"),
            (chat_response(refusal="no"), "refused"),
            (cut_off, "result_too_large"),
        ):
            server.body, ctx = body | {"usage": USAGE}, Context()
            with failing(code):
                await run_step(extract, prompt="a", schema=SHAPE, connection=llm, ctx=ctx)
            assert ctx.meters == METERS


async def test_missing_or_invalid_token_counts_do_not_fail_the_step():
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        for usage, meters in (
            (None, {}),
            ({"prompt_tokens": -1, "completion_tokens": "3", "total_tokens": 1e30}, {}),
            ({"total_tokens": 9}, {"llm_tokens": 9}),
        ):
            server.body, ctx = chat_response(content="a") | {"usage": usage}, Context()
            await run_step(chat, prompt="a", connection=llm, ctx=ctx)
            assert ctx.meters == meters


async def test_only_a_normal_finish_reason_gives_a_complete_response():
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        for end, code in (("content_filter: RECITATION", "refused"), ("OTHER", "invalid_answer")):
            server.body = {"choices": [{"message": {"content": "Half a"}, "finish_reason": end}]}
            with failing(code):
                await run_step(chat, prompt="a", partial=True, connection=llm)
        for end in ("stop", "STOP", "eos", "", None):
            server.body = {"choices": [{"message": {"content": "Whole."}, "finish_reason": end}]}
            assert (await run_step(chat, prompt="a", connection=llm))["complete"]


async def test_extraction_works_at_a_service_that_takes_only_strict_formats(monkeypatch):
    answer = ScriptedServer.answer

    async def only_strict(self, request):
        shape = (await request.json()).get("response_format")
        is_refused = shape and not shape["json_schema"].get("strict")
        refusal = {"error": {"message": "response_format.json_schema.strict: Field required"}}
        self.status, self.body = (
            (400, refusal) if is_refused else (200, chat_response(content='{"kind": "bill"}'))
        )
        return await answer(self, request)

    monkeypatch.setattr(ScriptedServer, "answer", only_strict)
    nested = SHAPE | {"properties": {"kind": {"anyOf": [{"type": "string"}, {"type": "object"}]}}}
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        for schema, requests in ((SHAPE, 1), (SHAPE | {"required": []}, 2), (nested, 2)):
            server.bodies.clear()
            got = await run_step(extract, prompt="a", schema=schema, connection=llm)
            assert (got["value"], len(server.bodies)) == ({"kind": "bill"}, requests)


async def test_reasoning_that_only_the_total_includes_counts_as_output():
    usage = {"prompt_tokens": 8, "completion_tokens": 12, "total_tokens": 938}
    async with scripted() as server, opened(Llm(url=server.url, model="m")) as llm:
        server.body = chat_response(content="a") | {"usage": usage}
        got = await run_step(chat, prompt="a", connection=llm, ctx=(ctx := Context()))
    assert ctx.meters == {"llm_tokens": 938, "llm_input_tokens": 8, "llm_output_tokens": 930}
    assert got["tokens"] == {"input": 8, "output": 930}


@pytest.mark.parametrize(
    "text", ["API key not valid. Please pass a valid API key.", "Incorrect API key provided"]
)
async def test_a_wrong_key_is_recognized_under_the_status_400(text):
    async with scripted(400, [{"error": {"code": 400, "message": text}}]) as server:
        assert (await connection_test_error(Llm(url=server.url, token="a"))).field == "token"
        async with opened(Llm(url=server.url, model="m")) as llm:
            with failing("connection_failed", "token"):
                await run_step(chat, prompt="a", connection=llm)
