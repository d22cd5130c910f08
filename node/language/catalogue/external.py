"""Descriptions of the steps that interact with services, people, time or other executions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import (
    NO_SIDE_EFFECTS,
    UNUSED,
    FieldDoc,
    StepExample,
    StepTypeDoc,
    Version1Overrides,
)

_ONLY_WAITS: Final = "Nothing: it only waits, and holds no worker meanwhile."
_HOLDS_OTHERS: Final = "It makes other executions with the same key wait."
_LIMIT_KEY: Final = FieldDoc("Steps with the same key share the limit. Without it: steps with the same id.")
_TIMEOUT: Final = FieldDoc(
    "After so long it goes on by the port `timeout`. Without it: it waits for ever.", example="3d"
)
_NEVER_READ: Final = FieldDoc("Has no effect: the step cannot run.", rare=True)

SERVICES: Final[Mapping[str, StepTypeDoc]] = {
    "http": StepTypeDoc(
        "Sends a request to a service, and gives its answer.",
        "api, request, rest, url, fetch, call, get, post, download, upload, send, webhook, email, mail, slack, "
        "sms, notify, graphql, curl",
        StepExample(
            {"url": "https://shop.example/orders/{{ input }}"},
            (7,),
            {"id": 7, "total": 120},
            when="The service answers with this JSON.",
        ),
        {
            "url": FieldDoc("The address to ask.", example="https://shop.example/orders"),
            "method": FieldDoc(
                "GET reads; POST, PUT, PATCH and DELETE change something. With a form it is POST.", "GET"
            ),
            "headers": FieldDoc("Names and values. Write a key as `{{ secrets.NAME }}`."),
            "query": FieldDoc("Names and values that are added to the address, behind `?`."),
            "body": FieldDoc("What is sent: a text, a file, or any other value as JSON."),
            "form": FieldDoc("Names and values that are sent as a web form, in place of a body.", rare=True),
            "multipart": FieldDoc(
                "Fields and files that are sent as an upload, in place of a body.", rare=True
            ),
            "timeout": FieldDoc("How long the answer may take.", "30s", rare=True),
            "expected_statuses": FieldDoc(
                'The statuses that are no failure: numbers, or classes such as "4xx".', "2xx", rare=True
            ),
            "response": FieldDoc(
                "`body` gives what was answered; `full` also status and headers.", "body", rare=True
            ),
            "client": FieldDoc(
                "A connection of type http, or a named client of the node: it has the address and headers.",
                rare=True,
            ),
        },
        begins={"url": "https://"},
        outside="It asks the service. Any method but GET, HEAD and OPTIONS may change something there. "
        "The node needs `--allow-http`.",
        level1=Version1Overrides(
            "Reads an address with GET, and gives the answer.",
            StepExample(
                {"url": "https://shop.example/orders/7"},
                gives={"id": 7, "total": 120},
                when="The service answers with this JSON.",
            ),
            {"http_client_uid": FieldDoc("A client that the node's operator has named.", rare=True)},
            {"url": "https://"},
            "It reads from the service. The node needs `--allow-http`.",
        ),
    ),
    "task": StepTypeDoc(
        "Runs a Python function that the node has loaded with `--load`.",
        "python, code, script, function, custom, package, program",
        StepExample(
            {"step": "add_tax", "args": {"percent": 7}},
            (100,),
            107,
            when="The node has loaded `def add_tax(price, percent)`.",
        ),
        {
            "step": FieldDoc("The name of the Python step."),
            "args": FieldDoc("The function's parameters by name. Its first one gets the input."),
        },
        begins={},
        outside="Whatever the function does. It counts as a write unless it says otherwise.",
    ),
    "sub_workflow": StepTypeDoc(
        "Runs a saved workflow, waits for its end, and gives its result.",
        "child, call, execute workflow, reuse, nested, subflow, start",
        StepExample(
            {"workflow_id": "invoice", "inputs": {"order": "{{ input }}"}},
            (7,),
            has={"status": "completed", "value": "invoice 7"},
            when='The workflow `invoice` ends with "invoice 7".',
        ),
        {
            "workflow_id": FieldDoc(
                "The name under which the workflow is saved; `order@8` names a version, `order@staging` a label."
            ),
            "version": FieldDoc("Which of its versions or labels. Without it: live.", rare=True),
            "inputs": FieldDoc("Its inputs by name. Without them: this step's input, if that is an object."),
            "on_cancel": FieldDoc(
                "When this execution is cancelled, `cancel` ends the other too, and `abandon` lets it go on.",
                "cancel",
                rare=True,
            ),
        },
        begins={},
        outside="It starts an execution, which does whatever that workflow does.",
    ),
    "analytics": StepTypeDoc(
        "Asks the tables of ended executions in SQL, and gives the rows.",
        "report, sql, statistics, select, history, figures, dashboard",
        StepExample(
            {
                "sql": "SELECT count(*) AS n FROM executions WHERE workflow = $name",
                "params": {"name": "order"},
            },
            has={"rows": [{"n": 0}]},
            when="No execution of `order` has ended yet.",
        ),
        {
            "sql": FieldDoc(
                "One SELECT of `executions`, `steps` and `waits`. `$name` stands for a parameter."
            ),
            "query": FieldDoc("The name of a saved query, in place of `sql`."),
            "params": FieldDoc(
                "The parameters by name: texts, numbers, true, false, null, or arrays of these."
            ),
        },
        outside="It reads what analytics has of the tenant's executions.",
    ),
    "log": StepTypeDoc(
        "Writes a line to the log of the execution, and passes its input on.",
        "print, debug, console, message, trace",
        StepExample({"message": "Order {{ input }} is paid"}, (7,), 7),
        {
            "message": FieldDoc("The line to write."),
            "level": FieldDoc("How much it matters.", "info"),
            "fields": FieldDoc("Names and values that are kept with the line.", rare=True),
        },
        begins={"message": "{{ toJson(input) }}"},
        outside="It writes to the log.",
    ),
}

WAITING: Final[Mapping[str, StepTypeDoc]] = {
    "approval": StepTypeDoc(
        "Asks people a question, with a form or choices if you like, and goes on by their answer.",
        "ask, approve, human, person, form, question, decision, review, confirm, manual, sign off, wait, remind",
        StepExample(
            {"title": "Refund {{ input }}?", "form": {"limit": {"type": "number"}}, "timeout": "3d"},
            (120,),
            has={"approved": True, "by": "local:ann", "limit": 100, "value": 120, "path": "approved"},
            when="Ann approves, with a limit of 100.",
        ),
        {
            "title": FieldDoc(
                "The question in one line, as lists show it.", example="Refund {{ input.total }}?"
            ),
            "text": FieldDoc("What it is about, for whoever decides."),
            "show": FieldDoc("Values and files to look at, each under its name."),
            "form": FieldDoc("Fields to fill in; the answers are in the result."),
            "choices": FieldDoc("What may be chosen in place of yes or no; each is a port."),
            "approvers": FieldDoc(
                "Who may decide: logins, or groups as `group:NAME`. Without it: all who may approve."
            ),
            "timeout": _TIMEOUT,
            "link": FieldDoc("Whoever has its link may answer, without a login.", False, rare=True),
            "remind": FieldDoc(
                "The steps behind the port `remind` run so often while the question is open.", example="24h"
            ),
            "escalate": FieldDoc(
                "Who may answer too (`to`), when nobody has for some time (`after`).",
                rare=True,
                parts=(
                    (
                        "after",
                        "duration",
                        FieldDoc("How long the question stays with its approvers alone.", example="48h"),
                    ),
                    ("to", "texts", FieldDoc("Logins, or groups as `group:NAME`.")),
                ),
            ),
            "needed": FieldDoc("How many people have to agree.", 1, rare=True),
            "not_starter": FieldDoc(
                "With true, whoever started the execution does not decide.", False, rare=True
            ),
            "name": FieldDoc(
                "The signal that carries the answer. Without it: `approval:` and the step's id.", rare=True
            ),
        },
        begins={},
        outside="It shows its question to those who may decide.",
    ),
    "delay": StepTypeDoc(
        "Waits for some time, or until a date, and then goes on. A restart does not end the wait.",
        "wait, sleep, pause, timer, later, until, remind, reminder, days",
        StepExample({"duration": "1s"}, (7,), has={"value": 7, "delayed": True}),
        {
            "duration": FieldDoc("How long to wait: `30s`, `1h30m`, `3d`, `2w`.", example="1h30m"),
            "until": FieldDoc("When to go on, in place of a duration. Without a zone it is UTC."),
            "zone": FieldDoc("The time zone of `until`.", example="Asia/Bangkok", rare=True),
        },
        outside=_ONLY_WAITS,
        level1=Version1Overrides(
            "Waits for some time, and then goes on.",
            fields={"duration": FieldDoc("How long to wait: `500ms`, `30s`, `1h30m`.", example="5s")},
        ),
    ),
    "wait_signal": StepTypeDoc(
        "Waits until a program or a person sends this execution a signal, and gives what that carried.",
        "wait, event, callback, webhook, resume, listen, receive, message, link",
        StepExample(
            {"name": "paid", "timeout": "3d"},
            has={"payload": {"amount": 120}, "timed_out": False, "path": "received"},
            when='The signal `paid` comes with `{"amount": 120}`.',
        ),
        {
            "name": FieldDoc("The name of the signal, which its sender has to know.", example="paid"),
            "timeout": _TIMEOUT,
        },
        begins={"name": "go"},
        outside=_ONLY_WAITS,
    ),
    "rate_limiter": StepTypeDoc(
        "Lets only so many pass in a span of time, counted over all executions; the others wait.",
        "rate limit, quota, per minute, too many requests, slow down",
        StepExample({"max_requests": 60, "per_duration": "1m"}, (7,), has={"value": 7}),
        {
            "max_requests": FieldDoc("How many may pass in the span."),
            "per_duration": FieldDoc("The span of time.", example="1m"),
            "key": _LIMIT_KEY,
            "strategy": FieldDoc(
                "How it counts. There is one way.", "fixed_window", choices=("fixed_window",), rare=True
            ),
        },
        outside=_HOLDS_OTHERS,
        level1=Version1Overrides(
            "Only passes its input on: at level 1 it limits nothing.", outside=NO_SIDE_EFFECTS
        ),
    ),
    "throttle": StepTypeDoc(
        "Lets one pass at a time, at an even pace over all executions; the others wait.",
        "pace, per second, slow down, rate limit, spread",
        StepExample({"requests_per_second": 2}, (7,), has={"value": 7}),
        {
            "requests_per_second": FieldDoc("How many pass in a second; 0.5 is one in two seconds."),
            "key": _LIMIT_KEY,
        },
        outside=_HOLDS_OTHERS,
        level1=Version1Overrides(
            "Only passes its input on: at level 1 it slows nothing down.", outside=NO_SIDE_EFFECTS
        ),
    ),
}

CACHE: Final = StepTypeDoc(
    "Keeps a value under a key for some time, or fetches it, for all executions.",
    "remember, store, key value, memoize, lookup, ttl",
    StepExample(
        {"cache_op": "set", "cache_key": "rate", "ttl": "10m"}, (36.5,), has={"key": "rate", "value": 36.5}
    ),
    {
        "cache_op": FieldDoc(
            "`set` keeps the input, `get` fetches, `delete` forgets.", choices=("get", "set", "delete")
        ),
        "cache_key": FieldDoc("The name of the value.", example="rate"),
        "ttl": FieldDoc("How long `set` keeps it.", "5m"),
    },
    begins={"cache_op": "get", "cache_key": "key"},
    outside="Other executions see what it sets and deletes.",
    level1=Version1Overrides(
        "Keeps a value under a key, or fetches it: at level 1 only within one execution, and it deletes nothing.",
        fields={
            "cache_op": FieldDoc("`set` keeps the input, `get` fetches.", choices=("get", "set", "delete")),
            **dict.fromkeys(("max_size", "eviction", "storage"), UNUSED),
        },
        outside=NO_SIDE_EFFECTS,
    ),
)

PAGINATOR: Final = StepTypeDoc(
    "Always fails: files may name it, and no engine runs it. At level 2 `while_loop` goes through pages.",
    "pages",
    StepExample({"pagination_strategy": "offset_limit"}, when="It fails with `unknown_step_type`."),
    dict.fromkeys(
        (
            *("pagination_strategy", "offset_param", "limit_param", "page_size", "max_pages", "page_param"),
            *("per_page_param", "cursor_param", "next_cursor_path", "link_header", "total_count_path"),
            "results_path",
        ),
        _NEVER_READ,
    ),
)
