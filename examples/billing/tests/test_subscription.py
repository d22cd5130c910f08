"""Workflow tests. Time is virtual, so they need no node and do not wait."""

from datetime import timedelta

import pytest
from steps.provider import charge, send_mail
from workflows.subscription import subscription

from thaiyyal import Rejected, StepFailed


@pytest.fixture(autouse=True)
def provider(workflows):
    workflows.replay = True  # This also checks that the functions are deterministic.
    workflows.mock(charge, lambda method, **_: method != "expired")
    workflows.mock(send_mail, None)


def charges(workflows):
    return [(call.arguments["reason"], call.arguments["cents"]) for call in workflows.calls(charge)]


def mails(workflows):
    return [call.arguments["text"] for call in workflows.calls(send_mail)]


def test_a_year_has_twelve_charges_and_invoices(workflows):
    ann = workflows.start(subscription, customer="ann")
    workflows.advance(timedelta(days=359))
    ann.signal("cancel")
    assert ann.result() == "cancelled"
    assert charges(workflows) == [(f"month {month}", 900) for month in range(1, 13)]
    assert mails(workflows) == [f"Invoice for month {month}: 9.00 EUR" for month in range(1, 13)]


def test_an_upgrade_is_charged_for_the_remaining_days(workflows):
    ann = workflows.start(subscription, customer="ann")
    workflows.advance(timedelta(days=20))
    assert ann.update("change_plan", "pro") == 700
    assert ann.emitted == ["Month 1 is paid.", "Changed to the pro plan."]
    workflows.advance(timedelta(days=10))
    assert charges(workflows) == [("month 1", 900), ("upgrade to pro", 700), ("month 2", 3000)]


def test_a_downgrade_becomes_credit_for_the_next_months(workflows):
    ann = workflows.start(subscription, customer="ann", plan="pro")
    workflows.advance(timedelta(days=15))
    assert ann.update("change_plan", "basic") == -1050
    assert ann.query("status").credit == 1050
    workflows.advance(timedelta(days=75))
    assert charges(workflows) == [("month 1", 3000), ("month 3", 750), ("month 4", 900)]


@pytest.mark.parametrize(
    ("plan", "code"), [("basic", "same_plan"), ("gold", "payload_invalid"), ("pro", "declined")]
)
def test_a_refused_change_leaves_the_plan(workflows, plan, code):
    ann = workflows.start(subscription, customer="ann")
    workflows.mock(charge, False)
    with pytest.raises(StepFailed) as raised:
        ann.update("change_plan", plan)
    assert (raised.value.code, ann.query("status").plan) == (code, "basic")


def test_the_link_in_a_reminder_takes_another_payment_method(workflows):
    ann = workflows.start(subscription, customer="ann", method="expired")
    assert ann.update("await_payment").state == "past_due"
    with pytest.raises(Rejected):
        ann.update("change_plan", "pro")
    workflows.advance(timedelta(days=4))
    workflows.callback(mails(workflows)[1].split()[-1], {"method": "visa"})
    workflows.advance(timedelta(days=26))
    assert [call.arguments["method"] for call in workflows.calls(charge)] == [
        "expired",
        "expired",
        "visa",
        "visa",
    ]
    assert ann.query("status").month == 2


def test_a_subscription_ends_after_three_unanswered_reminders(workflows):
    started = workflows.now
    assert workflows.run(subscription, customer="ann", method="expired") == "unpaid"
    assert (len(mails(workflows)), workflows.now - started) == (3, timedelta(days=9))


def test_a_customer_who_cancels_while_past_due_is_not_charged_again(workflows):
    ann = workflows.start(subscription, customer="ann", method="expired")
    ann.signal("cancel")
    assert (ann.result(), charges(workflows)) == ("cancelled", [("month 1", 900)])


def test_a_referral_gives_the_referrer_one_credit(workflows):
    ann = workflows.start(subscription, customer="ann")
    workflows.start(subscription, customer="bob", referrer="ann")
    workflows.start(subscription, customer="cy", referrer="nobody")
    assert ann.query("status").credit == 500
    workflows.advance(timedelta(days=60))
    paid = [
        call.arguments["cents"] for call in workflows.calls(charge) if call.arguments["customer"] == "ann"
    ]
    assert (paid, len(charges(workflows))) == ([900, 400, 900], 9)


@pytest.mark.parametrize(("method", "state"), [("bank", "active"), ("visa", "charging")])
def test_only_a_bank_transfer_may_take_minutes(workflows, method, state):
    workflows.mock(charge, True, delay=120)
    ann = workflows.start(subscription, customer="ann", method=method)
    workflows.advance(125)
    assert ann.query("status").state == state


def test_an_invoice_outlives_a_cancelled_subscription(workflows):
    workflows.mock(send_mail, None, delay=60)
    ann = workflows.start(subscription, customer="ann")
    ann.signal("cancel")
    [invoice] = ann.children
    assert (ann.status, invoice.status) == ("completed", "running")
    workflows.advance(60)
    assert invoice.status == "completed"
