"""Tests that the converter restores each value unchanged, or refuses it and names the field."""

from __future__ import annotations

import enum
import ipaddress
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import InitVar, dataclass, field
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from functools import cached_property
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    ClassVar,
    Literal,
    NamedTuple,
    NotRequired,
    Self,
    TypedDict,
)
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import annotated_types as bounds
import msgspec
import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field

from tests.support.typed_values import fingerprint
from thaiyyal.contract.conversion import ConversionError, dump, hints_of, load, problem_of, to_data
from thaiyyal.contract.serialization import pack, unpack

if TYPE_CHECKING:
    from fractions import Fraction

BERLIN = datetime(2027, 3, 26, 9, tzinfo=ZoneInfo("Europe/Berlin"))
NAIVE = BERLIN.replace(tzinfo=None)


@dataclass
class Line:
    count: int
    note: str = None
    unit: ClassVar[str] = "piece"


@dataclass
class UrgentLine(Line):
    pass


@dataclass
class Page[T]:
    items: list[T]


@dataclass
class PricePage(Page[Decimal]):
    pass


@dataclass
class Gross:
    cents: int

    def __post_init__(self):
        self.cents = self.cents * 119 // 100


@dataclass
class Total:
    cents: int
    doubled: int = field(init=False)

    def __post_init__(self):
        self.doubled = self.cents * 2

    @cached_property
    def text(self):
        return str(self.cents)


@dataclass
class Scaled:
    cents: int
    factor: InitVar[int]

    def __post_init__(self, factor):
        self.cents *= factor


@dataclass
class Card:
    kind: Literal["card"]
    number: str


@dataclass
class Bank:
    kind: Literal["bank"]
    number: str


@dataclass
class Folder:
    @dataclass
    class Owner:
        since: date

    owner: Owner
    parent: Self | None = None


class Listing[T](BaseModel):
    items: list[T]


class Point(NamedTuple):
    x: int
    y: int = 0


class Row(TypedDict):
    due: date
    note: NotRequired[str]


class Status(enum.Enum):
    PAID = "paid"
    RATE = 1.5


class Access(enum.Flag):
    READ, WRITE = 1, 2


class Job(BaseModel):
    model_config = ConfigDict(extra="forbid")
    quantity: int = Field(1, serialization_alias="Quantity")
    dry_run: bool = Field(False, exclude=True)
    currency: str = Field("USD", validation_alias="Currency")
    region: str = Field("eu", validation_alias=pydantic.AliasPath("place", "region"))
    id: UUID = Field(default_factory=uuid4)
    data: bytes = b""
    at: pydantic.AwareDatetime | None = None

    @pydantic.computed_field
    def twice(self) -> int:
        return self.quantity * 2


class BigJob(Job):
    size: int = 0


class Site(BaseModel):
    model_config = ConfigDict(extra="allow", strict=True)
    url: pydantic.HttpUrl
    address: ipaddress.IPv4Address
    _visits: int = 0


class Tags(BaseModel):
    names: list[str]

    @pydantic.field_validator("names", mode="before")
    @classmethod
    def split(cls, text):
        return str.split(text, ",")

    @pydantic.field_serializer("names")
    def join(self, names):
        return ",".join(names)


class Taxed(BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda cents: cents * 119 // 100)]


class Sepa(BaseModel):
    kind: Literal["sepa"] = "sepa"
    days: int = Field(None, serialization_alias="Days")


class Cash(BaseModel):
    kind: Literal["cash"] = "cash"


class Invoice(BaseModel):
    method: Annotated[Cash | Sepa, Field(discriminator="kind")]
    currency: str = "EUR"


class Login(BaseModel):
    password: pydantic.SecretStr


class Summer(tzinfo):
    def utcoffset(self, when):
        return when and timedelta(hours=2)


Prices = pydantic.RootModel[list[Decimal]]
Tree = list["Tree"] | Decimal


def annotated(tree: Tree, share: Fraction, callback: Callable[[], None], login: list[Login]): ...


def changed(value, **attributes):
    for name, each in attributes.items():
        setattr(value, name, each)
    return value


def site():
    return Site(url="https://example.com/a", address=ipaddress.IPv4Address("10.0.0.1"), paid=Decimal("1.0"))


def arrived(value, hint, **options):
    return load(unpack(pack(dump(value, hint, "value", **options))), hint)


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        (Line(1), Line),
        (UrgentLine(1), Line | UrgentLine),
        (PricePage([Decimal("0.10")]), PricePage),
        (Page([Line(1)]), Page[Line]),
        (Total(1), Total),
        (Folder(Folder.Owner(date.min), Folder(Folder.Owner(date.max))), Folder),
        (changed(Total(1), cents=5, text="1"), Total),
        ([Bank("bank", "1"), Card("card", "1")], list[Card | Bank]),
        ({True: 1}, dict[bool, int]),
        ({(1, 2): 3}, dict[tuple[int, int], int]),
        ({1: "a", "1": "b"}, dict[int | str, str]),
        ({"$python": "Decimal", "value": "1"}, Any),
        (defaultdict(Decimal, a=Decimal("0.1")), defaultdict[str, Decimal]),
        (Counter(a=2), Counter[str]),
        ([Decimal(5), 5], list[Decimal | int]),
        ([Status.RATE, Access.READ | Access.WRITE], list[Status | Access]),
        ({"due": date(2027, 1, 1), "other": 1}, Row),
        ([[Decimal("1.0")], Decimal("2.0")], hints_of(annotated)["tree"]),
        (datetime(2027, 1, 1), datetime),  # noqa: DTZ001
        (float("nan"), float),
        ((), tuple[()]),
        (Job(quantity=5, dry_run=True, Currency="EUR", place={"region": "us"}, data=b"\xff", at=BERLIN), Job),
        (site(), Site),
        (Invoice(method=Cash()), Invoice),
        (Invoice(method=Sepa()), Invoice),
        (Tags(names="a,b"), Tags),
        (Prices([Decimal("1.50")]), Prices),
    ],
)
def test_a_value_arrives_unchanged(value, hint):
    assert fingerprint(arrived(value, hint)) == fingerprint(value)


@pytest.mark.parametrize(
    ("value", "hint", "expected"),
    [
        ((1, 2), Sequence[int], [1, 2]),
        (2, float, 2.0),
        (Listing(items=[Cash()]), Listing[Cash], Listing[Cash](items=[Cash()])),
        ([2], list[float] | str, [2.0]),
        (UUID(int=1), str, str(UUID(int=1))),
        ({"count": 1}, Line, Line(1)),
        ({"cents": 100}, Gross, Gross(100)),
        ("2027-01-01", date, date(2027, 1, 1)),
        (defaultdict(list, a=[1]), dict, {"a": [1]}),
    ],
)
def test_a_value_becomes_the_annotated_type_if_nothing_is_lost(value, hint, expected):
    assert fingerprint(arrived(value, hint)) == fingerprint(expected)


@pytest.mark.parametrize(
    ("value", "hint", "message"),
    [
        (Gross(10000), Gross, "value.cents: it would arrive with another value"),
        ({"items": [Gross(10000)]}, Page[Gross], "value.items[0].cents: it would arrive with another value"),
        (Taxed(cents=10000), Taxed, "value.cents: it would arrive with another value"),
        (Scaled(1, 2), Scaled, "value: object missing required field `factor`"),
        ([UrgentLine(1)], list[Line], "value[0]: its type would change from UrgentLine to Line"),
        (BigJob(), Job, "value: its type would change from BigJob to Job"),
        (Login(password="hunter2"), Login, "value.password: a secret would be stored"),
        (changed(Line(1), discount=5), Line, "value: its attribute discount would be lost"),
        (changed(site(), _visits=5), Site, "value: its attribute _visits would be lost"),
        ({"line": Line(1)}, dict, "value.line: the receiver needs an annotation that names the class Line"),
        (Cash(), dict, "value: the receiver needs an annotation that names the class Cash"),
        (Status.PAID, Any, "value: the receiver needs an annotation that names the class Status"),
        ({"count": 1, "nte": ""}, Line, "value: Line has no field nte"),
        (Decimal("0.1"), float, "value: expected `float`, got a Decimal"),
        ([date(2027, 1, 1)], list[str] | list[date], "value[0]: its type would change from date to str"),
        (Decimal("NaN"), Decimal, "value: a Decimal must be finite"),
        (2**53 + 1, float, "value: its type would change from int to float"),
        ([1, 1], set[int], "value: it would arrive with another value"),
        (BERLIN, date, "value: expected a date"),
        (datetime(2027, 1, 1, tzinfo=Summer()), datetime, "value: its time zone cannot be stored"),
        (defaultdict(lambda: 5), defaultdict[str, int], "value: its default_factory would be lost"),
        (-1, Annotated[int, Field(ge=0)], "value: expected a value >= 0"),
        ([object()], Any, "value[0]: a value of type object cannot be stored"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_value_that_would_change_is_refused(value, hint, message):
    with pytest.raises(ConversionError) as raised:
        dump(value, hint, "value")
    assert str(raised.value).startswith(message)
    assert "hunter2" not in str(raised.value)


def test_a_value_that_contains_itself_is_refused():
    value = []
    value.append(value)
    with pytest.raises(ConversionError, match="contains itself"):
        dump(value, list)


def test_a_result_without_an_annotation_has_plain_data_in_place_of_records():
    assert arrived([Line(1), Decimal("1.0")], Any, is_result=True) == [
        {"count": 1, "note": None},
        Decimal("1.0"),
    ]
    with pytest.raises(ConversionError, match="Status"):  # Its value would not be equal to it.
        dump(Status.PAID, Any, is_result=True)


def test_a_result_without_an_annotation_has_a_model_as_it_serializes_itself():
    assert arrived(Sepa(days=3), Any, is_result=True) == {"kind": "sepa", "Days": 3}
    expected = {"url": "https://example.com/a", "address": "10.0.0.1", "paid": Decimal("1.0")}
    assert fingerprint(arrived(site(), Any, is_result=True)) == fingerprint(expected)
    with pytest.raises(ConversionError, match="password: a secret"):
        dump(Login(password="hunter2"), dict, is_result=True)


def test_the_defaults_of_a_model_are_stored_for_keys_and_for_other_versions_of_its_class():
    data = dump(Invoice(method=Cash()), Invoice)
    assert (data["currency"], data["method"]["kind"]) == ("EUR", "cash")
    assert to_data(Invoice(method=Cash())) == {"method": {"kind": "cash"}, "currency": "EUR"}


def test_a_value_has_no_tag_if_its_annotation_can_restore_it():
    hint = tuple[Decimal, datetime, timedelta, set[int], Line | None, Tags]
    value = Decimal("10.50"), BERLIN, timedelta(seconds=90), {2, 1}, Line(1), Tags(names="a,b")
    zoned = "2027-03-26T09:00:00+01:00[Europe/Berlin]"
    assert dump(value, hint) == [
        "10.50",
        zoned,
        "PT90S",
        [1, 2],
        {"count": 1, "note": None},
        {"names": "a,b"},
    ]
    assert to_data(value[:5]) == dump(value, hint)[:5]


@pytest.mark.parametrize(
    ("data", "hint", "expected"),
    [
        ({"count": 3, "new": "field"}, Line, Line(3)),
        ({"kind": "bank", "number": "1", "new": 1}, Card | Bank, Bank("bank", "1")),
        ({"cents": 10000}, Gross, Gross(10000)),
        ({"cents": 1, "factor": 2}, Scaled, Scaled(1, 2)),
        ([1], Point, Point(1, 0)),
        (12.5, Decimal, Decimal("12.5")),
        (90, timedelta, timedelta(seconds=90)),
        ("2027-01-01T00:00:00Z", datetime, datetime(2027, 1, 1, tzinfo=UTC)),
        ("2027-01-01", date | str, "2027-01-01"),
    ],
)
def test_data_from_outside_is_converted(data, hint, expected):
    assert fingerprint(load(data, hint)) == fingerprint(expected)


@pytest.mark.parametrize(
    ("data", "hint", "message"),
    [
        ("false", bool, "input: expected `bool`, got `str`"),
        (True, int, "input: expected `int`, got `bool`"),
        (True, Literal[1], "input: expected one of 1"),
        (None, Line, "input: expected `object`, got `null`"),
        ("abc", list[str], "input: expected `array`, got `str`"),
        ({"items": [{"count": "3"}]}, Page[Line] | None, "input.items[0].count: expected `int`, got `str`"),
        ({"kind": "card", "number": 1}, Card | Bank, "input.number: expected `str`, got `int`"),
        (
            {"count": 1},
            Line | UrgentLine,
            "input: its fields must fit exactly one class of Line | UrgentLine, but fit 2",
        ),
        ({"hunter2": 1}, dict[int, int], "input: a key has the wrong type: Expected `int`, got `str`"),
        (
            {"quantity": "hunter2"},
            Job,
            "input.quantity: input should be a valid integer, unable to parse string as an integer",
        ),
        ({"other": 1}, Job, "input[...]: extra inputs are not permitted ('other')"),
        ("hunter2", Status, "input: expected one of 'paid', 1.5"),
        ("Infinity", Decimal, 'input: expected a decimal number, such as "12.50"'),
    ],
)
def test_data_that_does_not_fit_is_refused_without_quoting_it(data, hint, message):
    with pytest.raises(ConversionError) as raised:
        load(data, hint, "input")
    assert str(raised.value) == message


def test_an_annotation_shows_what_cannot_be_stored():
    problems = {name: problem_of(hint, name) for name, hint in hints_of(annotated).items()}
    assert problems["tree"] == problem_of(Site) == problem_of(Login, is_sent=False) == ""
    assert problems["share"].startswith("share: Fraction is not defined when the code runs")
    assert problems["callback"].startswith("callback: a value of type Callable cannot be stored")
    assert "its constructor needs factor" in problem_of(Scaled)
    assert problems["login"].startswith("login.password: a secret would be stored")


@dataclass
class Priced:
    price: Annotated[Decimal | None, Field(gt=0)] = None


@pytest.mark.parametrize(
    ("hint", "good", "bad", "reason"),
    [
        (Annotated[Decimal, Field(gt=0, decimal_places=2)], Decimal("1.10"), Decimal("1.105"), "2 decimal"),
        (pydantic.condecimal(gt=0), Decimal("1.10"), Decimal(-1), "> 0|than 0"),
        (list[Annotated[Decimal, Field(ge=0.1)]], [Decimal("0.1")], [Decimal(0)], r"^x\[0\]: .* >= 0.1"),
        (Priced, Priced(), Priced(Decimal(0)), "^x.price: expected a value > 0"),
        (Annotated[int | str, AfterValidator(str)] | date | None, "1", {}, "expected"),
        (Annotated[str, pydantic.StringConstraints(pattern="^a")], "ab", "b", "should match"),
        (Annotated[list[Line], Field(min_length=1)], [Line(1)], [], "length >= 1"),
        (Annotated[date, bounds.Gt(date(2027, 1, 1))], date(2027, 1, 2), date.min, "> 2027-01-01"),
        (Annotated[float, bounds.MultipleOf(0.1)], 0.3, 0.35, "multiple of 0.1"),
        (bounds.LowerCase[str], "a", "A", "predicate"),
        (Annotated[datetime, bounds.Timezone(None)], NAIVE, BERLIN, "without a time zone"),
        (Annotated[datetime, msgspec.Meta(tz=True)], BERLIN, NAIVE, "with a time zone"),
        (Annotated[str, msgspec.Meta(pattern="^a")], "ab", "b", "a match of"),
        (pydantic.UUID4, UUID(int=1, version=4), UUID(int=1, version=1), "version 4"),
        (pydantic.AwareDatetime, BERLIN, NAIVE, "timezone"),
        (pydantic.HttpUrl | None, pydantic.HttpUrl("https://example.com/a"), "example", "valid URL"),
    ],
)
def test_a_constraint_is_enforced_for_every_type(hint, good, bad, reason):
    assert problem_of(hint) == ""
    assert repr(load(unpack(pack(dump(good, hint))), hint)) == repr(good)
    with pytest.raises(ConversionError, match=reason):
        dump(bad, hint, "x")
    with pytest.raises(ConversionError, match=reason):
        load(to_data(bad), hint, "x")


def test_a_validator_runs_once_on_data_from_outside_and_may_not_change_an_argument():
    doubled = Annotated[int, AfterValidator(lambda each: each * 2)]
    assert load([1], Annotated[list[doubled], AfterValidator(list)]) == [2]
    assert load("a b", Annotated[list[str], BeforeValidator(str.split)]) == ["a", "b"]
    with pytest.raises(ConversionError, match="another value"):
        dump(1, doubled)
    assert problem_of(pydantic.SecretStr, is_sent=False)
    assert unpack(pack(pydantic.HttpUrl("https://example.com/a"))) == "https://example.com/a"


def test_a_float_with_too_many_digits_is_not_a_decimal():
    assert load(dump(19.99, Decimal), Decimal) == Decimal("19.99")
    assert dump(0.1 + 0.2, Decimal | float) == 0.1 + 0.2
    with pytest.raises(ConversionError, match=r"^x\.price: a float with more than 15 digits"):
        dump({"price": 0.1 + 0.2}, Priced, "x")


def test_a_message_of_the_users_code_is_not_changed():
    @dataclass
    class Discount:
        def __post_init__(self):
            raise ValueError("Discount is over")

    with pytest.raises(ConversionError, match=r"^x: Discount is over$"):
        load({}, Discount, "x")
