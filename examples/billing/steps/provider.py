"""Steps that call the payment provider, which also sends the emails. `web/mock_provider.py` plays its part."""

import json
from typing import Any
from urllib.request import Request, urlopen

from thaiyyal import StepContext, step_type

PROVIDER_URL = "http://127.0.0.1:8400/provider"


def _post(path: str, ctx: StepContext, **body: Any) -> Any:
    # The provider applies each idempotency key once. That makes these steps safe to repeat after a crash.
    headers = {"Content-Type": "application/json", "Idempotency-Key": ctx.idempotency_key}
    with urlopen(
        Request(f"{PROVIDER_URL}/{path}", json.dumps(body).encode(), headers), timeout=600
    ) as response:
        return json.load(response)


@step_type("billing.charge", effect="write", repeatable=True)
def charge(*, customer: str, method: str, cents: int, reason: str, ctx: StepContext) -> bool:
    """Charge a payment method. Return false if the payment is declined."""
    return bool(_post("charges", ctx, customer=customer, method=method, cents=cents, reason=reason)["paid"])


@step_type("billing.send_mail", effect="write", repeatable=True)
def send_mail(*, customer: str, text: str, ctx: StepContext) -> None:
    """Send an email to a customer."""
    _post("mails", ctx, customer=customer, text=text)
