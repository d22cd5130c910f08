"""Tests for converting between XML and workflow values."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.v2.formats.xml_values import InvalidXml, read_xml, write_xml
from tests.transcripts import Transcribed, transcribed

ORDERS = """
<?xml version="1.0"?>
<!DOCTYPE orders>
<s:orders xmlns:s="urn:shop" day="2026-01-01">
  <s:order id="01"><zip>01067</zip><qty>1</qty><note><![CDATA[a < b]]></note></s:order>
  <!-- and one more -->
  <order id="2"><zip>10115</zip><qty>2.5</qty><note/></order>
</s:orders>
"""


def test_elements_are_objects_arrays_and_texts_of_one_kind_for_each_path() -> None:
    orders = [
        {"@id": "01", "zip": "01067", "qty": 1.0, "note": "a < b"},
        {"@id": "2", "zip": "10115", "qty": 2.5, "note": ""},
    ]
    assert read_xml(ORDERS, {}) == {"orders": {"@day": "2026-01-01", "order": orders}}


@pytest.mark.parametrize(
    ("text", "types", "value"),
    [
        ("<a>5</a>", {}, 5.0),
        ("<a>5</a>", {"*": "text"}, "5"),
        ("<a> x </a>", {}, "x"),
        ('<a b="1">5</a>', {}, {"@b": 1.0, "#text": 5.0}),
        ("<a><b>1</b></a>", {"b": "array"}, {"b": [1.0]}),
        ("<a><b>1,5</b></a>", {"b": "number"}, {"b": 1.5}),
        ("<a>x<b/>y</a>", {}, {"b": "", "#text": "xy"}),
        ("<a>&lt;&#228;&amp;</a>", {}, "<ä&"),
    ],
)
def test_what_an_element_becomes(text: str, types: Any, value: Any) -> None:
    assert read_xml(text, types) == {"a": value}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("\n<a>\n<b></a>", transcribed("3", "6", "mismatched tag")),
        ('<!DOCTYPE a [<!ENTITY x "y">]><a>&x;</a>', transcribed()),
        ('<!DOCTYPE a [<!ENTITY x SYSTEM "file:///etc/hostname">]><a>&x;</a>', transcribed()),
        ("<a>" * 200 + "</a>" * 200, transcribed("100")),
        ("<a>x</a><b/>", transcribed("junk after document element")),
    ],
)
def test_invalid_or_unsupported_xml_is_rejected(text: str, message: Transcribed) -> None:
    with pytest.raises(InvalidXml, check=message):
        read_xml(text, {})
    with pytest.raises(InvalidXml, check=transcribed("'x'")):
        read_xml("<a><b>x</b></a>", {"b": "number"})


def test_a_document_is_written_as_it_is_read() -> None:
    value = {
        "o": {"@id": "<1>", "item": [{"name": 'a & "b"', "n": 5.0}, {"name": "", "n": 2.5}], "last": "x\ny"}
    }
    text = write_xml(value)
    assert text.startswith(
        '<?xml version="1.0" encoding="UTF-8"?>\n<o id="&lt;1&gt;">\n  <item>\n    <name>a &amp; '
    )
    assert read_xml(text, {}) == value
    mixed = {"p": {"#text": "x", "b": "y"}}
    assert write_xml(mixed).endswith("<p>x<b>y</b></p>\n")
