"""Tests shared by all importers: engine detection, credentials, limits and corrupt files."""

from __future__ import annotations

import copy
import json
import os
import random

import pytest

from node.features.importers.converters.builder import ImportBuilder, UniqueNameGenerator
from node.features.importers.converters.credentials import remove_credentials
from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import SOURCE_BYTES_MAX, NotImportable
from node.features.importers.converters.validation import ensure_loadable
from node.language.loading.source import read_source
from tests.importers.runner import run
from tests.importers.serverless.mock_server import serving
from tests.importers.serverless.spec_files import examples
from tests.transcripts import transcribed

KEY = "q7Zx9Lm2Vb4Nc8Rt5Yw1Kp"
URL = f"https://shop.example/orders?api_key={KEY}"


def serverless(**tasks):
    return {"document": {"dsl": "1.0.0", "name": "w"}, "do": [{name: task} for name, task in tasks.items()]}


def request(endpoint, **more):
    return {"call": "http", "with": {"method": "post", "endpoint": endpoint, **more}}


def n8n_node(name, type, version, **parameters):
    return {"name": name, "type": f"n8n-nodes-base.{type}", "typeVersion": version, "parameters": parameters}


FILES = {
    "serverless": serverless(
        größe={"for": {"in": ".all"}, "do": [{"get": request(URL)}]},
        tried={"try": [{"w": {"wait": "PT1S"}}], "catch": {"retry": {"limit": {"attempt": {"count": 1}}}}},
        which={"switch": [{"again": {"when": ".more", "then": "größe"}}]},
    ),
    "states": {
        "StartAt": "Get",
        "States": {
            "Get": {
                "Type": "Task",
                "Resource": "arn:aws:states:::http:invoke",
                "Parameters": {"ApiEndpoint": URL, "Method": "GET"},
                "Retry": [{"ErrorEquals": ["States.ALL"]}],
                "Next": "More",
            },
            "More": {
                "Type": "Choice",
                "Choices": [{"Variable": "$.more", "BooleanEquals": True, "Next": "Get"}],
                "Default": "End",
            },
            "End": {"Type": "Pass", "Parameters": {"a.$": "States.Format('{}', $.a)"}, "End": True},
        },
    },
    "n8n": {
        "name": "w",
        "nodes": [
            n8n_node("Start", "manualTrigger", 1) | {"position": [40, 80]},
            n8n_node("Get", "httpRequest", 4.2, url=URL) | {"position": [300, 80]},
            n8n_node("Code", "code", 2, jsCode="return $input.all()") | {"position": [560, 80]},
        ],
        "connections": {
            source: {"main": [[{"node": target, "type": "main", "index": 0}]]}
            for source, target in (("Start", "Get"), ("Get", "Code"))
        },
    },
    "node_red": [
        {"id": "t", "type": "tab", "label": "w"},
        {
            "id": "a",
            "type": "inject",
            "z": "t",
            "payload": "1",
            "payloadType": "num",
            "x": 40,
            "y": 80,
            "wires": [["b"]],
        },
        {
            "id": "b",
            "type": "http request",
            "z": "t",
            "method": "GET",
            "url": URL,
            "x": 240,
            "y": 80,
            "wires": [["c"]],
        },
        {"id": "c", "type": "debug", "z": "t", "x": 440, "y": 80, "wires": []},
    ],
}
DAG = f"""\
from airflow import DAG
from airflow.operators.bash import BashOperator

with DAG("w", schedule="0 2 * * *", default_args={{"retries": 2}}) as dag:
    first = BashOperator(task_id="get", bash_command="curl {URL}")
    first >> [BashOperator(task_id=f"n{{n}}", bash_command="true") for n in range(2)]
"""
TEXTS = {engine: json.dumps(file, indent=1, ensure_ascii=False) for engine, file in FILES.items()} | {
    "airflow": DAG
}


@pytest.mark.parametrize("engine", TEXTS)
def test_the_engine_is_detected_in_any_encoding_and_keys_are_not_imported(engine):
    text = TEXTS[engine]
    imported = import_source(text.encode())
    assert imported.engine == engine
    assert KEY not in repr(imported)
    assert "secret" in {each.kind for each in imported.to_make}
    for content in (text.encode("utf-8-sig"), text.replace("\n", "\r\n").encode()):
        assert import_source(content) == imported


@pytest.mark.parametrize(
    ("content", "engine", "said"),
    [
        (b" ", None, transcribed()),
        (b'{"nodes": [{"id": "a", "data": {}}]}', None, transcribed()),
        (b'{"jobs": {}}', None, transcribed()),
        (b"some words", None, transcribed()),
        (b'{\n"a": }', None, transcribed("line 2")),
        (b"\x89PNG", None, transcribed("UTF-8")),
        (b'{"a": 1e999}', None, transcribed()),
        (b"[" * 100_000, None, transcribed()),
        (TEXTS["states"].encode(), "serverless", transcribed()),
        (b"{}", "zapier", transcribed("serverless")),
        (b" " * (SOURCE_BYTES_MAX + 1), None, transcribed("10 MiB")),
    ],
    ids=range(11),
)
def test_a_file_that_cannot_be_imported_gets_a_reason(content, engine, said):
    with pytest.raises(NotImportable, check=said):
        import_source(content, engine=engine)


PASS = {"Type": "Pass", "End": True}
N8N_NODE = {"id": "1", "name": "Start", "type": "n8n-nodes-base.manualTrigger"}


@pytest.mark.parametrize(
    ("engine", "file", "said"),
    [
        ("states", {"Count": PASS}, transcribed("StartAt", "States")),
        ("states", {"States": {"Count": PASS}}, transcribed("`StartAt`")),
        ("states", {"StartAt": "Count"}, transcribed("`States`")),
        ("states", {"Definition": FILES["states"]}, transcribed("StartAt", "States")),
        ("serverless", {"do": []}, transcribed("`document`")),
        ("serverless", {"document": {"dsl": "1.0.0"}}, transcribed("`do`")),
        ("n8n", {"connections": {}}, transcribed("`nodes`")),
        ("n8n", {"nodes": [N8N_NODE]}, transcribed("`connections`")),
        ("n8n", [N8N_NODE], transcribed("`nodes`", "`connections`")),
        ("node_red", [{"id": "a", "wires": []}], transcribed("`type`", "1")),
        ("node_red", {"id": "a", "type": "inject", "wires": []}, transcribed("array")),
        ("airflow", 'with DAG("a"):\n    pass', transcribed("import", "`airflow`")),
        ("airflow", "from airflow.sdk import dag\n@dag\ndef a(): pass", transcribed("call", "@dag")),
    ],
    ids=range(13),
)
def test_an_almost_recognized_file_gets_a_hint_about_what_is_missing(engine, file, said):
    content = (file if isinstance(file, str) else json.dumps(file)).encode()
    with pytest.raises(NotImportable, check=said) as detected:
        import_source(content)
    with pytest.raises(NotImportable) as named:
        import_source(content, engine=engine)
    assert str(named.value) == str(detected.value)


def test_exponential_function_expansion_stops_at_the_step_limit():
    functions = {f"f{n}": {"do": [{name: {"call": f"f{n + 1}"}} for name in "ab"]} for n in range(40)}
    file = serverless(first={"call": "f0"}) | {"use": {"functions": functions | {"f40": {"do": []}}}}
    with pytest.raises(NotImportable, check=transcribed()):
        import_source(json.dumps(file).encode())


def test_ids_are_readable_and_never_given_twice():
    names = UniqueNameGenerator()
    labels = ("Get HTTPOrders", "get-http-orders", "get_http_orders_2", "Größe", "2nd", "ส่ง", "null")
    assert [names.new(each) for each in labels] == [
        *(
            "get_http_orders",
            "get_http_orders_2",
            "get_http_orders_2_2",
            "grosse",
            "step_2nd",
            "step",
            "step_null",
        )
    ]


@pytest.mark.parametrize(
    "task",
    [
        request(f"https://ann:{KEY}@shop.example/"),
        request(f"https://shop.example/{{id}}?page=2&access_token={KEY}&q={{q}}"),
        request(f"https://hooks.slack.com/services/T0001/B0002/{KEY}"),
        request(f"https://discord.com/api/webhooks/123/{KEY}"),
        request(f"https://api.telegram.org/bot123:{KEY}/sendMessage"),
        request(f"https://a.webhook.office.com/webhookb2/a@b/IncomingWebhook/{KEY}/c-d/V2{KEY}"),
        request("https://shop.example/", query={"key": KEY}),
        request("https://shop.example/", headers={"Authorization": f"Bearer {KEY}"}),
        request("https://shop.example/", headers={"X-Api-Key": KEY}, output="response"),
        request("https://shop.example/", body={"login": {"password": KEY}}),
    ],
)
def test_a_key_in_a_request_becomes_a_secret_that_is_named(task):
    other = {"run": {"shell": {"command": f"echo {KEY}"}}}
    imported = import_source(json.dumps(serverless(send=task, other=other)).encode())
    assert KEY not in repr(imported)
    name = next(each.name for each in imported.to_make if each.kind == "secret")
    (sent,) = [step for step in imported.workflows["w"]["nodes"] if step["type"] == "http"]
    assert f"{{{{ secrets.{name} }}}}" in json.dumps(sent["data"])
    assert (imported.constructs[0].verdict, name in imported.constructs[0].how) == ("different", True)


def test_values_that_are_not_credentials_are_preserved():
    headers = {"Idempotency-Key": KEY, "Authorization": "${ .login }", "Accept": "text/plain"}
    task = request(
        "https://ann@shop.example/a1b2?key=name&code=TH&max_tokens=5&pageToken=abc", headers=headers
    )
    imported = import_source(json.dumps(serverless(send=task)).encode())
    plain = import_source(json.dumps(serverless(send=request("https://shop.example/"))).encode())
    assert [(each.verdict, each.how) for each in imported.constructs] == [
        ("different", plain.constructs[0].how)
    ]
    assert "secret" not in repr(imported)


def test_with_its_secrets_a_request_is_sent_as_it_was_written():
    with serving() as server:
        address = f"{server.url}/echo/hooks/{KEY}?a=1&token=b%2Fc".replace("//", "//ann:pw@")
        imported = import_source(
            json.dumps(serverless(send=request(address, headers={"X-Token": "Token t-1"}))).encode()
        )
        names = [each.name for each in imported.to_make]
        assert (
            run(imported, secrets=dict(zip(names, ("pw", KEY, "b%2Fc", "t-1"), strict=True))).status
            == "completed"
        )
        assert server.asked == [f"/echo/hooks/{KEY}?a=1&token=b%2Fc"]


@pytest.mark.parametrize(
    ("type", "data"),
    [
        ("jq.run", {"program": f'"{URL}"'}),
        ("javascript.run", {"code": f"return {{headers: {{'X-Api-Key': '{KEY}'}}}}"}),
        ("set", {"values": {"headers": {"Cookie": KEY}}}),
        ("http", {"url": f'{{{{ "{URL}" + inputs.more }}}}'}),
    ],
)
def test_a_step_that_cannot_read_its_key_as_a_secret_does_not_run(type, data):
    building = ImportBuilder("any")
    flow = building.workflow("w")
    flow.report("A", "any", "same", steps=[flow.step("a", type, data)])
    flow.step("caught", "renderer", after="a", port="error")
    remove_credentials(building.imported)
    assert KEY not in repr(building.imported)
    assert not building.imported.is_complete
    assert run(building.imported).error.code == "not_carried_over"


def test_a_step_that_the_loader_refuses_is_not_carried_over_and_the_rest_is():
    building = ImportBuilder("any")
    flow = building.workflow("w")
    flow.report(
        "A", "any", "same", steps=[flow.step("a", "javascript.run", {"code": "return '{{ input.a }}'"})]
    )
    flow.report("B", "any", "same", steps=[flow.step("b", "renderer", after="a", port="error")])
    ensure_loadable(building.imported)
    assert [each.verdict for each in building.imported.constructs] == ["not_carried_over", "same"]
    assert run(building.imported).error.code == "not_carried_over"


ODD = (None, True, -1, 1e300, "", "{{", "${ }", "\ud800", "\0", [], {}, [[]], [None], {"": {}}, "a" * 300)


def mutated(value, rng):
    """Return a copy with one part removed, replaced by an odd value, or replaced by another part."""
    value, places = copy.deepcopy(value), []

    def collect(holder):
        for key in (
            holder if isinstance(holder, dict) else range(len(holder)) if isinstance(holder, list) else ()
        ):
            places.append((holder, key))
            collect(holder[key])

    collect(value)
    (holder, key), (other, other_key) = rng.choice(places), rng.choice(places)
    if rng.random() < 0.2:
        del holder[key]
    else:
        holder[key] = copy.deepcopy(rng.choice([*ODD, *[other[other_key]] * 5]))
    return value


@pytest.mark.parametrize("engine", TEXTS)
def test_a_damaged_file_is_imported_or_refused_and_nothing_else(engine):
    rng = random.Random(engine)
    files = [FILES.get(engine)]
    if engine == "serverless":
        files += [read_source(path.read_text(), "yaml").value for path in examples()]
    imported_count = 0
    for _ in range(5000 if os.environ.get("THAIYYAL_SOAK") else 150):
        if engine == "airflow":
            words = DAG.split(" ")
            words[rng.randrange(len(words))] = rng.choice([*words, "", "None,", "*x,", "\0"])
            text = " ".join(words)
        else:
            text = json.dumps(mutated(rng.choice(files), rng))
        try:
            imported = import_source(text.encode(), engine=engine)
        except NotImportable:
            continue
        imported_count += 1
        assert all(each.how for each in imported.constructs if each.verdict != "same"), text
    assert imported_count


def after_start(*nodes):
    """Return an n8n file in which a manual trigger leads to each node."""
    ends = [{"node": each["name"]} for each in nodes]
    return {
        "nodes": [n8n_node("Start", "manualTrigger", 1), *nodes],
        "connections": {"Start": {"main": [ends]}},
    }


def after_inject(*nodes):
    """Return a Node-RED file in which the nodes follow an inject node in sequence."""
    row = [{"id": "start", "type": "inject"}, *[each for each in nodes if each["type"] != "mqtt-broker"]]
    wired = [
        each | {"wires": [[after["id"] for after in row[at : at + 1]]]} for at, each in enumerate(row, 1)
    ]
    return [*wired, *[each for each in nodes if each["type"] == "mqtt-broker"]]


def sets(name, value):
    fields = [{"name": name, "value": value, "type": "string"}, {"name": "n", "value": "={{ 1 }}"}]
    return n8n_node("Set", "set", 3.4, assignments={"assignments": fields})


def posts(**body):
    return n8n_node("Post", "httpRequest", 4.2, method="POST", url="https://a.example", sendBody=True, **body)


def code(text):
    return n8n_node("Code", "code", 2, jsCode=text)


@pytest.mark.parametrize(
    "file",
    [
        after_start(sets("API Token", KEY)),
        after_start(posts(specifyBody="json", jsonBody=f'={{"api_key": "{KEY}", "q": "{{{{ $json.q }}}}"}}')),
        after_start(code(f"const CLIENT_SECRET = `{KEY}`")),
        after_start(code(f"const k = '-----BEGIN PRIVATE KEY-----\\n{KEY}\\n-----END PRIVATE KEY-----'")),
        after_inject({"id": "a", "type": "function", "func": f"msg.password = '{KEY}'"}),
        after_inject({"id": "a", "type": "change", "rules": [{"t": "set", "p": "payload.token", "to": KEY}]}),
        {"StartAt": "A", "States": {"A": {"Type": "Pass", "Result": {"password": KEY}, "End": True}}},
        serverless(a={"set": {"password": KEY}}),
    ],
)
def test_a_key_that_a_step_only_sets_is_removed_and_that_step_does_not_run(file):
    imported = import_source(json.dumps(file).encode())
    assert KEY not in repr(imported)
    assert "secret" in {each.kind for each in imported.to_make}
    assert run(imported).error.code == "not_carried_over"


@pytest.mark.parametrize(
    "line",
    [
        "pass  # password = KEY",
        "connect(f'host={host} password=KEY dbname=shop')",
        "connect('HostName=a;SharedAccessKey=KEY=')",
        "get(url, auth=('ann', 'KEY'))",
        "smtp.login(user, 'KEY')",
        "DB_PASS = b'KEY'",
        "MAPS_KEY = 'KEY'",
        "system('curl -s -u ann:KEY shop')",
        "system('curl -H \"X-Api-Key: KEY\" shop')",
        "system('dump --password=KEY')",
    ],
)
def test_a_key_in_quoted_source_code_is_removed(line):
    line = line.replace("KEY'", f"{KEY}'") if "_KEY" in line else line.replace("KEY", KEY)
    text = f"{DAG}    @task\n    def stub():\n        {line}\n    stub()\n    BashOperator(task_id='b', env={line!r})"
    imported = import_source(f"from airflow.sdk import task\n{text}".replace(URL, "").encode())
    assert KEY not in repr(imported)
    assert "[secret " in imported.files["imported_tasks/imported_tasks_steps.py"]


def test_code_that_only_mentions_a_key_is_preserved():
    text = """const token = answer2.data.access_token, secret = sha256(body), auth = 'required';
        return [{token: 'access_token', password: 'password', key: 'address_line_1_street', apiKey: keyOfShop2}]"""
    assert import_source(
        json.dumps(after_start(code(text), sets("token", "={{ $json.token2 }}"))).encode()
    ).is_complete


def test_the_placeholder_of_a_key_in_a_node_red_payload_is_not_sent():
    with serving() as server:
        made = {"id": "a", "type": "function", "func": f"msg.payload = {{apikey: '{KEY}'}}; return msg"}
        sent = {"id": "b", "type": "http request", "method": "POST", "url": f"{server.url}/echo"}
        imported = import_source(json.dumps(after_inject(made, sent)).encode())
        secrets = {each.name: KEY for each in imported.to_make if each.kind == "secret"}
        assert (run(imported, secrets=secrets).status, server.asked) == ("failed", [])


def queries(name, login):
    query_node = n8n_node(name, "postgres", 2.5, operation="executeQuery", query="delete from a")
    return query_node | {"credentials": {"postgres": {"id": login, "name": login}}}


@pytest.mark.parametrize(
    "file",
    [
        after_start(queries("A", "ทดสอบ"), queries("B", "ร้าน"), queries("C", "ทดสอบ")),
        after_inject(
            *[{"id": f"to {at}", "type": "mqtt out", "broker": port} for at, port in enumerate("121")],
            *[{"id": port, "type": "mqtt-broker", "broker": "hall", "port": port} for port in "12"],
        ),
    ],
)
def test_two_logins_are_two_connections_whatever_their_names(file):
    if isinstance(file, list):
        file[0]["wires"] = [["to 0", "to 1", "to 2"]]
    imported = import_source(json.dumps(file).encode())
    (tree,) = imported.workflows.values()
    used = [step["data"]["connection"] for step in tree["nodes"] if "connection" in step["data"]]
    made = [each.name for each in imported.to_make if each.kind == "connection"]
    assert sorted(map(used.count, made)) == [1, 2]


@pytest.mark.timeout(20)
def test_a_long_query_is_read_quickly():
    query_node = n8n_node("A", "postgres", 2.5, operation="executeQuery", query=f"select 1{' ' * 200_000}; x")
    assert import_source(json.dumps(after_start(query_node)).encode()).is_complete
