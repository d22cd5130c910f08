"""The workflows, prices and access rules of the shop."""

from decimal import Decimal

from tests.support.rigs.classified_data import flow, step

SHIPPING = 5
APPROVAL_THRESHOLD = 1000
FEE = Decimal("0.25")
PRICES = {"currency": "EUR", "meters": [{"name": "payments", "price": str(FEE)}]}

RULES = """
@id("support")
permit (principal, action == Action::"executions:read", resource == Workflow::"order")
when { principal.name == "support" };
"""

WEBHOOK = {
    "workflow": "order",
    "deduplicate_by": "body.order",
    "inputs": {
        name: f"{{{{ request.body.{name} }}}}" for name in ("order", "email", "amount", "instalments")
    },
}

_DEAD_LETTER = {"policy": {"on_exhausted": "dead_letter"}}
_INPUTS = {"order": {"type": "string"}, "email": {"type": "string"}, "amount": {"type": "number"}}


def order(total=f"inputs.amount / inputs.instalments + {SHIPPING}"):
    """Return the workflow that confirms an order, gets a large amount approved, and charges its total."""
    title = "Charge {{ inputs.amount }} to {{ inputs.email }}?"
    to_charge = {"order": "{{ inputs.order }}", "email": "{{ inputs.email }}", "amount": "{{ input }}"}
    return flow(
        step("confirm", "respond", status=201, body={"execution_id": "{{ execution.id }}"}),
        step("large", "condition", condition=f"inputs.amount > {APPROVAL_THRESHOLD}"),
        step("manager", "approval", title=title, timeout="72h"),
        step("total", "expression", _DEAD_LETTER, expression=total),
        step("charge", "sub_workflow", workflow_id="charge", inputs=to_charge),
        step("receipt", "set", {"class": "none"}, values={"charged": "{{ input.value.charged }}"}),
        edges="confirm>large large.true>manager large.false>total manager.approved>total total>charge charge>receipt",
        subject="inputs.email",
        inputs=_INPUTS | {"instalments": {"type": "number"}},
        facts={"order": "inputs.order", "total": "node.total"},
    )


def charge(payment_url):
    """Return the sub-workflow that sends the payment."""
    body = {"order": "{{ inputs.order }}", "to": "{{ inputs.email }}", "amount": "{{ inputs.amount }}"}
    return flow(
        step("pay", "http", _DEAD_LETTER, method="POST", url=payment_url, body=body),
        step("fee", "book_fee", order="{{ inputs.order }}"),
        step("result", "set", values={"charged": "{{ inputs.amount }}"}),
        edges="pay>fee fee>result",
        subject="inputs.email",
        inputs=_INPUTS,
    )
