"""A worker encrypts only the parts of a text that came from personal data, and never an HTTP status."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from node.features.privacy.classification.values import ValueReencryptor
from node.features.privacy.protection.partial_masks import (
    MaskableTextPart,
    PartialEncryptor,
    parts_max,
    status_parts,
)
from node.language import codec
from node.language.messages import StepError
from node.values.class_keys import ClassKeys
from node.values.classified_format import KeyScope, mask, mask_classified_text
from node.values.encrypted_format import with_text_fingerprints
from node.values.encryption import NO_ENCRYPTION, DataKey, TenantEncryptor
from node.values.error_texts import normalize_error_text
from tests.features.executions.forks.world import flow, step
from tests.property.language.classified_runs import CLINIC, ROW, TENANT_KEY, Run
from tests.property.language.test_data_classification import keys_of

EMAIL, IBAN = "ann@example.org", "DE02-1203-0000"
CLASSIFIED = {
    "subject": "inputs.email",
    "inputs": {"email": {"type": "string"}, "iban": {"type": "string", "class": "payment"}},
}
PAY = step("pay", "http", method="POST", url="https://bank.example/400", body="{{ inputs.iban }}")
REFUSED = "POST https://bank.example/400 answered 400: [payment]"
KEYS = ClassKeys(TENANT_KEY, seeds={ROW: b"seed"})
PERSONAL = KEYS.encryptor(KeyScope(ROW, ("personal",)))


def run_of(steps: list[Any], *ways: str, email: str = EMAIL, **children: Any) -> Run:
    inputs = {"email": email, "iban": IBAN, "amount": 40, "people": [email]}
    run = Run({"main": flow(steps, *ways, **CLASSIFIED), **children}, None, inputs, "a broken leg")
    stored = msgspec.msgpack.encode([done.result for done in run.done])
    assert not any(value.encode() in stored for value in (EMAIL, IBAN, "a broken leg"))
    return run


def approval_texts(run: Run, keys: ClassKeys) -> list[Any]:
    ask = next(done.result.wait.ask for done in run.done if done.result.wait and done.result.wait.ask)
    values = [ask.title or codec.encode(None), *ask.values]
    return [codec.decode(keys.decrypt(value, lambda lock: mask(lock.classes))) for value in values]


def error_of(run: Run) -> StepError:
    return [done.result.error for done in run.done if done.result.error][-1]


def test_each_part_of_an_approval_has_its_own_data_classes() -> None:
    title = " Pay {{ inputs.amount }} to\n{{ inputs.email }}  at {{ inputs.iban }}?"
    show = {"line": "{{ inputs.amount }} for {{ inputs.email }}", "who": "{{ inputs.email }}"}
    run = run_of(
        [step("ask", "approval", title=title, text="To {{ inputs.iban }}.", show=show, timeout="1s")]
    )
    assert approval_texts(run, ClassKeys(TENANT_KEY)) == [
        "Pay 40 to [personal] at [payment]?",
        "To [payment].",
        "40 for [personal]",
        "[personal]",
    ]
    assert approval_texts(run, keys_of(run, without="payment"))[0] == f"Pay 40 to {EMAIL} at [payment]?"
    assert approval_texts(run, keys_of(run))[:3] == [
        f"Pay 40 to {EMAIL} at {IBAN}?",
        f"To {IBAN}.",
        f"40 for {EMAIL}",
    ]


def test_a_long_title_is_truncated_as_without_masks() -> None:
    run = run_of([step("ask", "approval", title="For {{ inputs.email }} now", timeout="1s")], email="a" * 310)
    assert approval_texts(run, ClassKeys(TENANT_KEY))[0] == "For [personal]"
    assert approval_texts(run, keys_of(run))[0] == "For " + "a" * 295 + "…"


def test_an_empty_personal_value_is_masked_and_an_approval_has_no_hash_of_its_text() -> None:
    ask = step("ask", "approval", text="<{{ slice(inputs.email, 0, 0) }}>{{ inputs.email }}", timeout="1s")
    runs = [run_of([ask], email=email) for email in (EMAIL, "bob@example.org")]
    assert approval_texts(runs[0], ClassKeys(TENANT_KEY))[1] == "<[personal]>[personal]"
    assert (
        len({with_text_fingerprints(codec.decode(run.done[0].result.wait.ask.values[0])) for run in runs})
        == 1
    )


def test_a_reminder_quotes_the_title_with_its_masks() -> None:
    steps = [
        step("ask", "approval", title="Pay {{ inputs.email }}?", timeout="3s", remind="2s"),
        step("nag", "fail", message="Still open: {{ item.title }}"),
    ]
    assert (
        mask_classified_text(error_of(run_of(steps, "ask.remind>nag")).message)
        == "Still open: Pay [personal]?"
    )


@pytest.mark.parametrize(
    ("steps", "ways", "masked"),
    [
        ([step("no", "fail", message="{{ inputs.amount }} for {{ inputs.email }}")], [], "40 for [personal]"),
        ([step("no", "fail", message="Sum {{ inputs.amount }}") | {"class": "health"}], [], "Sum [health]"),
        ([step("no", "fail", message="Stop", code="{{ number(inputs.email) }}")], [], "[personal]"),
        ([PAY], [], REFUSED),
        (
            [step("get", "http", url="https://bank.example/of/{{ inputs.email }}/400")],
            [],
            "GET https://bank.example/of/[personal] answered 400: ",
        ),
        (
            [step("get", "http", url=CLINIC + "400") | {"class": "health"}],
            [],
            f"GET {CLINIC}400 answered 400: [health]",
        ),
        ([PAY, step("guard", "try_catch", continue_on_error=False)], [], f"error caught: {REFUSED}"),
        (
            [PAY, step("no", "fail", message="{{ input.error.code }}, {{ input.error.message }}")],
            ["pay.error>no"],
            f"http_status, {REFUSED}",
        ),
        (
            [
                step("copy", "set", values={"error": {"code": "{{ inputs.email }}"}}),
                step("no", "fail", message="Code {{ input.error.code }}"),
            ],
            [],
            "Code [personal]",
        ),
    ],
)
def test_an_error_masks_only_personal_data(steps: list[Any], ways: list[str], masked: str) -> None:
    assert mask_classified_text(error_of(run_of(steps, *ways)).message) == masked


def test_a_parent_shows_the_status_that_its_child_failed_with() -> None:
    call = step("call", "sub_workflow", workflow_id="child", inputs={"iban": "{{ inputs.iban }}"})
    run = run_of([call], child=flow([PAY]))
    assert error_of(run).node == "call"
    assert mask_classified_text(error_of(run).message).endswith(f" failed: {REFUSED}")
    assert keys_of(run).decrypt_text(error_of(run).message).endswith(f" answered 400: {IBAN}")


def test_a_class_on_a_sub_workflow_step_masks_the_readable_error_of_its_child() -> None:
    call = step("call", "sub_workflow", workflow_id="child", inputs={}) | {"class": "health"}
    run = run_of([call], child=flow([step("no", "fail", message="Diagnosis unknown")]))
    assert (error_of(run).node, mask_classified_text(error_of(run).message)) == ("call", "[health]")


@pytest.mark.parametrize(
    ("code", "message", "readable"),
    [
        ("step_failed", "HTTP request returned error status: 503", "HTTP request returned error status: 503"),
        ("step_failed", "HTTPError: HTTP Error 503: no ann", "HTTPError: HTTP Error 503: "),
        ("step_failed", "HTTPError: 404 Client Error for url: /ann", "HTTPError: 404 "),
        ("step_failed", "HTTPStatusError: Server error '503 for ann'", "HTTPStatusError: Server error '503 "),
        ("unavailable", "chat.example answers 503 (ann)", " answers 503 "),
        ("http_bad_json", "GET https://a.example/ann answered 200 with ann", " answered 200 with "),
        ("step_failed", "ClientResponseError: 503, message='ann'", "ClientResponseError: 503, "),
        ("step_failed", "ValueError: 503 Main Street", ""),
        ("step_failed", "HTTPError: 221 Baker Street", ""),
        ("step_failed", "HTTPError: 412", ""),
        ("step_failed", "ClientResponseError: 221 Baker Street", ""),
        ("refused", "the key 'ann answers 123 ' exists", ""),
    ],
)
def test_the_status_in_the_errors_of_other_steps_is_readable(code: str, message: str, readable: str) -> None:
    assert (
        "".join([text for text, encryptor in status_parts(message, code, PERSONAL) if not encryptor])
        == readable
    )


@pytest.mark.parametrize(
    "parts",
    [
        [MaskableTextPart("key hunter2 of "), MaskableTextPart("ann", PERSONAL)],
        [
            MaskableTextPart("key [secret] of "),
            *[MaskableTextPart("", PERSONAL)] * parts_max,
            MaskableTextPart("ann", PERSONAL),
        ],
    ],
)
def test_a_text_that_was_redacted_or_has_too_many_parts_is_masked_whole(
    parts: list[MaskableTextPart],
) -> None:
    encrypted = PartialEncryptor(PERSONAL, NO_ENCRYPTION, lambda _: parts).encrypt_text("key [secret] of ann")
    assert (mask_classified_text(encrypted), KEYS.decrypt_text(encrypted)) == (
        "[personal]",
        "key [secret] of ann",
    )


def test_encryption_at_rest_covers_the_other_parts_and_retry_phrases_stay_visible() -> None:
    tenants = TenantEncryptor([DataKey(b"key1", bytes(32))], b"key1", bytes(12))
    encryptor = PartialEncryptor(
        PERSONAL,
        tenants,
        lambda _: [
            MaskableTextPart("no money, "),
            MaskableTextPart("ann", PERSONAL),
            MaskableTextPart(" is busy"),
        ],
    )
    encrypted = encryptor.encrypt_text(
        "no money, ann is busy", phrases=["busy", "other"], like=normalize_error_text
    )
    assert ["money" in encrypted, "busy" in encrypted, "other" in encrypted] == [False, True, False]
    assert mask_classified_text(tenants.decrypt_text(encrypted)) == "no money, [personal] is busy"


@pytest.mark.parametrize("keys", [KEYS, ClassKeys(TENANT_KEY)], ids=["readable", "erased"])
def test_reencryption_covers_the_readable_parts_except_the_status(keys: ClassKeys) -> None:
    reencryptor, wanted = ValueReencryptor(keys, ROW, None, None), ("personal",)
    stored = "GET https://bank.example/4711 answered 503: " + PERSONAL.encrypt_text(EMAIL)
    reencrypted = reencryptor.reencrypt_text(stored, wanted, "http_status")
    assert mask_classified_text(reencrypted) == "[personal] answered 503: [personal]"
    assert reencrypted.endswith(stored.partition(": ")[2]), "The encrypted part stays as it is."
    assert keys is not KEYS or reencryptor.reencrypt_text(reencrypted, wanted, "http_status") == reencrypted
    assert b"4711" not in reencryptor._encrypt_value(codec.encode(stored), wanted)
