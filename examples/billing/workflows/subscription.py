"""A subscription. Each execution is one month, and restarts for the next."""

import asyncio
import contextlib
import math
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from steps.provider import charge, send_mail

from thaiyyal import Callback, CallFailed, Rejected, WorkflowContext, workflow

type Plan = Literal["basic", "pro", "team"]
type State = Literal["charging", "past_due", "active", "cancelled", "unpaid"]

PRICES = {"basic": 900, "pro": 3000, "team": 9000}  # All amounts are cents.
REFERRAL_CREDIT = 500
DAYS = 30
REMINDERS = 3
REMINDER_INTERVAL = timedelta(days=3)
RETRY = {"max_attempts": 10}


@dataclass
class Status:
    state: State
    plan: Plan
    month: int
    credit: int
    renews_at: datetime


@dataclass
class NewMethod:
    method: str


# `restart_version` moves a subscription to the newest code when its next month starts.
@workflow("billing-subscription", policy={"key": "inputs.customer", "restart_version": "live"})
async def subscription(
    ctx: WorkflowContext,
    customer: str,
    plan: Plan = "basic",
    method: str = "visa",
    referrer: str = "",
    credit: int = 0,
    month: int = 1,
) -> State:
    """Charge a customer every 30 days, until the customer cancels or stops paying."""
    state: State = "charging"
    renews_at = ctx.now() + timedelta(days=DAYS)
    is_cancelled = is_renewed = False

    @ctx.query
    def status() -> Status:
        """Show the plan, the credit and the next renewal."""
        return Status(state, plan, month, credit, renews_at)

    @ctx.update(concurrent=True)
    async def await_payment() -> Status:
        """Wait for the outcome of this month's first charge."""
        await ctx.wait_until(lambda: state != "charging")
        return status()

    @ctx.update
    async def change_plan(to: Plan) -> int:
        """Switch plans, and return the price difference for the remaining days. A negative one becomes credit."""
        nonlocal plan, credit
        await require_active()
        if to == plan:
            raise Rejected("You are already on that plan.", code="same_plan")
        days_left = math.ceil((renews_at - ctx.now()) / timedelta(days=1))
        cents = (PRICES[to] - PRICES[plan]) * days_left // DAYS
        if cents < 0:
            credit -= cents
        elif not await pay(cents, f"upgrade to {to}"):
            raise Rejected("The payment was declined.", code="declined")
        plan = to
        ctx.emit(f"Changed to the {plan} plan.")
        return cents

    @ctx.update
    async def renew() -> None:
        """End this month early, and start the next one."""
        nonlocal is_renewed
        await require_active()
        is_renewed = True

    @ctx.on_signal
    def referred(friend: str) -> None:
        nonlocal credit
        credit += REFERRAL_CREDIT
        ctx.emit(f"{friend} has subscribed, so you get a credit.")

    @ctx.on_signal
    def cancel() -> None:
        nonlocal is_cancelled
        is_cancelled = True

    async def require_active() -> None:
        await ctx.wait_until(lambda: state != "charging")
        if state != "active":
            raise Rejected("Pay the open amount first.", code="past_due")

    async def pay(cents: int, reason: str) -> bool:
        # If the provider stays down, the subscription pauses for an operator instead of failing.
        timeout_s = 600 if method == "bank" else 30
        patient = ctx.with_policy(timeout_s=timeout_s, retry=RETRY, on_exhausted="pause")
        return cents == 0 or await patient.call(
            charge, customer=customer, method=method, cents=cents, reason=reason
        )

    async def new_method(link: Callback[NewMethod]) -> str | None:
        answer = asyncio.ensure_future(link)
        with contextlib.suppress(TimeoutError):
            await ctx.wait_until(lambda: answer.done() or is_cancelled, timeout=REMINDER_INTERVAL)
        return None if answer.cancel() else answer.result().method  # Cancelling closes the link.

    async def collect(cents: int) -> bool:
        """Charge for the month. After each decline, mail a link that takes another payment method."""
        nonlocal state, method
        for _ in range(REMINDERS):
            if await pay(cents, f"month {month}"):
                return True
            link = await ctx.callback(NewMethod)
            await mail(ctx, customer, f"Your payment was declined. Send another payment method to {link.url}")
            state = "past_due"
            ctx.emit("The payment was declined.")
            method = await new_method(link) or method
            if is_cancelled:
                return False
        return await pay(cents, f"month {month}")

    used_credit = min(credit, PRICES[plan])
    credit -= used_credit
    due = PRICES[plan] - used_credit
    if not await collect(due):
        state = "cancelled" if is_cancelled else "unpaid"
        ctx.emit("The subscription has ended.")
        return state

    # Invoices were added later. The patch lets a subscription that has already passed this line move to this code.
    if ctx.patched("invoices"):
        await ctx.start(invoice, customer=customer, month=month, cents=due)
    if month == 1 and referrer and referrer != customer:
        with contextlib.suppress(CallFailed):  # The referrer may have no subscription.
            await ctx.execution(f"billing-subscription/{referrer}").signal("referred", customer)
    state = "active"
    ctx.emit(f"Month {month} is paid.")

    with contextlib.suppress(TimeoutError):
        await ctx.wait_until(lambda: is_cancelled or is_renewed, timeout=renews_at - ctx.now())
    if not is_cancelled:
        ctx.restart(plan=plan, method=method, credit=credit, month=month + 1)
    state = "cancelled"
    ctx.emit("The subscription has ended.")
    return state


@workflow("billing-invoice")
async def invoice(ctx: WorkflowContext, customer: str, month: int, cents: int) -> None:
    """Send an invoice. A slow mail service does not delay the subscription, and a cancellation loses no invoice."""
    await mail(ctx, customer, f"Invoice for month {month}: {cents / 100:.2f} EUR")


async def mail(ctx: WorkflowContext, customer: str, text: str) -> None:
    await ctx.with_policy(retry=RETRY, on_exhausted="pause").call(send_mail, customer=customer, text=text)
