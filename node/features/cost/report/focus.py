"""Writes bill lines as CSV rows in FOCUS 1.0, the FinOps Foundation's billing format.

The format `focus-1.0` has the columns of the specification. The format `focus` has those that focus-validator 1.0.0
expects, which come from drafts. It stays unchanged, because programs read its columns by name and by position.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Final

from node.features.cost.calendar_days import day_text, month_containing
from node.features.cost.money import BILLIONTHS_PER_UNIT, format_fixed_point
from node.features.cost.pricing import HOUR_S, BillLine
from node.language.policies.resources import CPU, MEMORY, SLOTS

PRODUCT: Final = "Thaiyyal Node"
_STANDARD_COLUMNS: Final = (
    *("BillingAccountId", "BillingAccountName", "BillingCurrency", "BillingPeriodStart", "BillingPeriodEnd"),
    *("ChargePeriodStart", "ChargePeriodEnd", "SubAccountId", "SubAccountName"),
    *("ResourceId", "ResourceName", "ResourceType", "ChargeDescription"),
    *("BilledCost", "EffectiveCost", "ListCost", "ContractedCost", "ListUnitPrice", "ContractedUnitPrice"),
    *("ConsumedQuantity", "ConsumedUnit", "PricingQuantity", "PricingUnit", "PricingCategory"),
    *("SkuId", "SkuPriceId", "ChargeCategory", "ChargeClass", "ChargeFrequency"),
    *("ServiceCategory", "ServiceName", "ProviderName", "PublisherName", "InvoiceIssuerName"),
    *("RegionId", "RegionName", "Tags"),
    *("CommitmentDiscountCategory", "CommitmentDiscountId", "CommitmentDiscountName"),
    *("CommitmentDiscountStatus", "CommitmentDiscountType"),
)
_CUSTOM_COLUMNS: Final = ("x_NodeClass", "x_Use", "x_Priced")
COLUMNS: Final = {
    "focus": (
        *("ResourceID" if name == "ResourceId" else name for name in _STANDARD_COLUMNS),
        *("Provider", "Publisher", "InvoiceIssuer", "ChargeType"),
        *_CUSTOM_COLUMNS,
    ),
    "focus-1.0": (*_STANDARD_COLUMNS, *_CUSTOM_COLUMNS),
}
"""The columns of each export format."""

_CONSTANT_VALUES: Final = {
    **dict.fromkeys(("BillingAccountName", "ServiceName", "ProviderName", "PublisherName"), PRODUCT),
    **dict.fromkeys(("InvoiceIssuerName", "Provider", "Publisher", "InvoiceIssuer"), PRODUCT),
    **dict.fromkeys(("ChargeCategory", "ChargeType"), "Usage"),
    "ChargeFrequency": "Usage-Based",
    "PricingCategory": "Standard",
    "Tags": "{}",
}
_UNITS: Final = {CPU: "Core-Hours", MEMORY: "GiB-Hours", SLOTS: "Slot-Hours"}
_FORMULA: Final = re.compile(r"(^|[;\t\r\n])(?=[\s\"]*[=+\-@＝＋－＠])")
"""Matches where a spreadsheet would start a formula. That includes after `;`, the delimiter in many locales."""
_USER_CONTROLLED_COLUMNS: Final = (
    *("SubAccountId", "SubAccountName", "ResourceId", "ResourceName", "ChargeDescription"),
    *("SkuId", "SkuPriceId", "x_NodeClass"),
)


def sort_key(line: BillLine) -> tuple[object, ...]:
    """Return the key that orders the rows of one day."""
    return (
        line.is_idle,
        line.tenant,
        line.workflow,
        line.is_meter,
        line.kind,
        line.what,
        line.counted,
        line.is_lost,
    )


def format_header(columns: Sequence[str]) -> bytes:
    """Return the first line of the file."""
    return (",".join(columns) + "\r\n").encode()


def format_rows(
    lines: Iterable[BillLine], columns: Sequence[str], *, cluster_id: str, currency: str
) -> bytes:
    """Return the CSV rows for bill lines, without the header."""
    text = io.StringIO()
    writer = csv.writer(text)
    constants = _CONSTANT_VALUES | {"BillingAccountId": f"cluster/{cluster_id}", "BillingCurrency": currency}
    for line in lines:
        row = (
            constants
            | _period_columns(line.day)
            | _owner_columns(line)
            | _sku_columns(line)
            | _cost_columns(line)
        )
        for name in _USER_CONTROLLED_COLUMNS:
            row[name] = _FORMULA.sub(r"\1'", row.get(name, ""))
        row["ResourceID"] = row["ResourceId"]
        writer.writerow([row.get(name, "") for name in columns])
    return text.getvalue().encode()


@lru_cache(maxsize=1)
def _period_columns(day: int) -> dict[str, str]:
    month = month_containing(day)
    days = {
        "BillingPeriodStart": month.start,
        "BillingPeriodEnd": month.stop,
        "ChargePeriodStart": day,
        "ChargePeriodEnd": day + 1,
    }
    return {name: f"{day_text(each)}T00:00:00Z" for name, each in days.items()}


def _owner_columns(line: BillLine) -> dict[str, str]:
    if line.is_idle:
        return {"x_Use": "idle"}
    row = {"x_Use": "lost" if line.is_lost else "used"}
    if line.tenant:
        row |= {"SubAccountId": f"tenant/{line.tenant}", "SubAccountName": line.tenant}
    if line.workflow:
        resource = f"tenant/{line.tenant}/workflow/{line.workflow}"
        row |= {"ResourceId": resource, "ResourceName": line.workflow, "ResourceType": "Workflow"}
    return row


def _sku_columns(line: BillLine) -> dict[str, str]:
    if line.is_meter:
        sku, description = f"meter/{line.what}", f"Metered {line.what}"
    else:
        sku = f"node/{line.kind}/{line.what}/{line.counted}"
        how = "Idle" if line.is_idle else "Lost attempts'" if line.is_lost else "Occupied"
        of = f"nodes of class {line.kind}" if line.kind else "nodes without a class"
        description = f"{how} {line.what} of {of}" + (", by slots" if line.counted == SLOTS else "")
    return {
        "SkuId": sku,
        "SkuPriceId": f"{sku}/{day_text(line.day)}",  # A pool's unit price changes from day to day.
        "ChargeDescription": description,
        "ServiceCategory": "Other" if line.is_meter else "Compute",
        "x_NodeClass": line.kind,
        "x_Priced": "true" if line.is_priced else "false",
    }


def _cost_columns(line: BillLine) -> dict[str, str]:
    """Return the cost and quantity columns. Unit price times quantity equals the cost, apart from rounding."""
    if line.is_meter:
        quantity, unit = line.quantity, "Units"
    else:
        quantity, unit = line.quantity / HOUR_S, _UNITS.get(line.counted, "Unit-Hours")
    # The quantity can be 0, for example for a price component that the nodes do not offer.
    priced, priced_unit = (quantity, unit) if quantity else (1.0, "Units")
    return {
        **dict.fromkeys(
            ("BilledCost", "EffectiveCost", "ListCost", "ContractedCost"), format_fixed_point(line.billionths)
        ),
        **dict.fromkeys(
            ("ListUnitPrice", "ContractedUnitPrice"),
            _format_decimal(line.billionths / BILLIONTHS_PER_UNIT / priced),
        ),
        "ConsumedQuantity": _format_decimal(quantity),
        "ConsumedUnit": unit,
        "PricingQuantity": _format_decimal(priced),
        "PricingUnit": priced_unit,
    }


def _format_decimal(number: float) -> str:
    """Format a number without an exponent, and always with a point so that parsers infer a decimal type."""
    text = f"{Decimal(f'{number:.15g}'):f}"
    return text if "." in text else f"{text}.0"
