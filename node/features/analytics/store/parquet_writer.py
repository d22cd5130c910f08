"""Writes rows as a Parquet file without DuckDB, which would triple the ingester's memory.

The writer uses the simplest form of the format: one row group, plain encoding, gzip and no statistics. DuckDB rewrites
the files in a more compact form when it merges them. Field numbers and constants are those of `parquet.thrift` in
https://github.com/apache/parquet-format.
"""

from __future__ import annotations

import operator
import struct
import zlib
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain, compress, repeat
from pathlib import Path
from typing import Any, Final, NamedTuple, get_args, get_type_hints

import msgspec
from msgspec.structs import astuple

from node.features.analytics.schema import TableSchema

_Thrift = dict[int, Any]
"""A Thrift structure, as its values by ascending field number."""

_MAGIC: Final = b"PAR1"
_PHYSICAL_TYPES: Final = {"BOOLEAN": 0, "BIGINT": 2, "TIMESTAMPTZ": 2, "DOUBLE": 5, "VARCHAR": 6}
_ANNOTATIONS: Final[dict[str, _Thrift]] = {
    "VARCHAR": {6: 0},  # UTF-8
    "TIMESTAMPTZ": {6: 10, 10: {8: {1: True, 2: {2: {}}}}},  # microseconds, adjusted to UTC
}
_REQUIRED, _OPTIONAL, _REPEATED = range(3)
_MAP, _LIST = 1, 3
_PLAIN, _RLE, _GZIP = 0, 3, 2
_MAP_PREFIX: Final = "MAP(VARCHAR, "
_DIGITS: Final = bytes.maketrans(bytes(range(8)), b"01234567")


class _Int64(int):
    """An integer that Thrift declares as i64. All others are i32."""


class _Page(NamedTuple):
    """A compressed data page with its header. `entries` includes NULLs and empty containers."""

    data: bytes
    entries: int
    uncompressed_bytes: int


class ParquetWriter:
    """Collects the rows of one table as compressed pages, which need a small fraction of the rows' memory."""

    def __init__(self, table: TableSchema) -> None:
        self._table = table
        self._pages: list[list[_Page]] = []  # One page of each leaf column for each call of `add`.
        self.rows = 0

    def add(self, rows: Sequence[msgspec.Struct]) -> None:
        """Append at least one row."""
        pages: list[_Page] = []
        nullable = _nullable_fields(type(rows[0]))
        columns: Iterator[Sequence[Any]] = zip(*map(astuple, rows), strict=True)
        for column, values in zip(self._table.columns, columns, strict=False):
            defined, present = b"\1" * len(rows), values
            if column.name in nullable and None in values:
                defined = bytes(map(operator.is_not, values, repeat(None)))
                present = [*compress(values, defined)]
            pages += _encode_column(column.type, present, bytes(len(rows)), defined, depth=0)
        self._pages.append(pages)
        self.rows += len(rows)

    def write(self, path: Path) -> None:
        """Write the file. Raises OSError."""
        fields = [field for column in self._table.columns for field in _fields(column.type, (column.name,))]
        leaves = [(names, field[1]) for names, field in fields if 1 in field]
        chunks: list[_Thrift] = []
        with path.open("wb") as file:
            file.write(_MAGIC)
            for (names, physical_type), pages in zip(leaves, zip(*self._pages, strict=True), strict=True):
                offset = _Int64(file.tell())
                file.writelines(page.data for page in pages)
                about = {1: physical_type, 2: [_PLAIN, _RLE], 3: list(names), 4: _GZIP}
                about[5] = _Int64(sum(page.entries for page in pages))
                about[6] = _Int64(sum(page.uncompressed_bytes for page in pages))
                chunks.append({2: _Int64(0), 3: about | {7: _Int64(file.tell() - offset), 9: offset}})
            schema = [{4: "schema", 5: len(self._table.columns)}, *(field for _, field in fields)]
            row_group = {1: chunks, 2: _Int64(sum(chunk[3][6] for chunk in chunks)), 3: _Int64(self.rows)}
            _, footer = _thrift({1: 1, 2: schema, 3: _Int64(self.rows), 4: [row_group], 6: "thaiyyal"})
            file.write(footer + struct.pack("<I", len(footer)) + _MAGIC)


@cache
def _nullable_fields(row_type: type) -> set[str]:
    return {name for name, hint in get_type_hints(row_type).items() if type(None) in get_args(hint)}


def _fields(
    sql_type: str, names: tuple[str, ...], repetition: int = _OPTIONAL
) -> Iterator[tuple[tuple[str, ...], _Thrift]]:
    """Yield the path and the schema element of a field, and then those of its descendants."""
    field: _Thrift = {3: repetition, 4: names[-1]}
    if sql_type.endswith("[]"):
        yield names, field | {5: 1, 6: _LIST}
        yield names, {3: _REPEATED, 4: "list", 5: 1}
        yield from _fields(sql_type[:-2], (*names, "list", "element"))
    elif sql_type.startswith(_MAP_PREFIX):
        yield names, field | {5: 1, 6: _MAP}
        yield names, {3: _REPEATED, 4: "key_value", 5: 2}
        yield from _fields("VARCHAR", (*names, "key_value", "key"), _REQUIRED)
        yield from _fields(sql_type[len(_MAP_PREFIX) : -1], (*names, "key_value", "value"))
    else:
        yield names, {1: _PHYSICAL_TYPES[sql_type]} | field | _ANNOTATIONS.get(sql_type, {})


def _encode_column(
    sql_type: str, values: Sequence[Any], repeated: bytes, defined: bytes, depth: int
) -> Iterator[_Page]:
    """Yield a page for each leaf of a field that is inside `depth` containers.

    `repeated` and `defined` are Parquet's repetition and definition levels, with one byte for each entry. `values` has
    only the entries that exist, whose definition level is `2 * depth + 1`.
    """
    if sql_type in _PHYSICAL_TYPES:
        yield _page(sql_type, values, repeated, defined, depth, 2 * depth + 1)
        return
    depth += 1
    if filled := [*filter(None, values)]:
        repeated, defined = _element_levels(map(len, values), repeated, defined, depth)
    elements = [*chain.from_iterable(filled)]
    if sql_type.endswith("[]"):
        yield from _encode_column(sql_type[:-2], elements, repeated, defined, depth)
        return
    keys_defined = defined.replace(bytes([2 * depth + 1]), bytes([2 * depth]))  # A key is not optional.
    yield _page("VARCHAR", elements, repeated, keys_defined, depth, 2 * depth)
    elements = [*chain.from_iterable(map(dict.values, filled))]
    yield from _encode_column(sql_type[len(_MAP_PREFIX) : -1], elements, repeated, defined, depth)


def _element_levels(sizes: Iterator[int], repeated: bytes, defined: bytes, depth: int) -> tuple[bytes, bytes]:
    """Convert the levels of containers to those of their elements. An empty or absent container stays one entry."""
    new_repeated, new_defined = bytearray(), bytearray()
    sibling, element, container = bytes([depth]), bytes([2 * depth + 1]), 2 * depth - 1
    for repetition, definition in zip(repeated, defined, strict=True):
        new_repeated.append(repetition)
        if definition == container and (size := next(sizes)):
            new_repeated += sibling * (size - 1)
            new_defined += element * size
        else:
            new_defined.append(definition)
    return bytes(new_repeated), bytes(new_defined)


def _page(
    sql_type: str, values: Sequence[Any], repeated: bytes, defined: bytes, depth: int, defined_max: int
) -> _Page:
    body = _levels(repeated, depth) + _levels(defined, defined_max) + _plain(sql_type, values)
    compressed = zlib.compress(body, 1, wbits=31)
    about = {1: len(defined), 2: _PLAIN, 3: _RLE, 4: _RLE}
    _, header = _thrift({1: 0, 2: len(body), 3: len(compressed), 5: about})
    return _Page(header + compressed, len(defined), len(header) + len(body))


def _plain(sql_type: str, values: Sequence[Any]) -> bytes:
    if sql_type == "BOOLEAN":
        return _pack_bits(bytes(values), 1)
    if len(values) > 1 and values[0] is values[-1] and values.count(values[0]) == len(values):
        return _plain(sql_type, values[:1]) * len(values)  # Most columns have only their default value.
    if sql_type != "VARCHAR":
        return struct.pack(f"<{len(values)}{'d' if sql_type == 'DOUBLE' else 'q'}", *values)
    encoded = {text: len(data := text.encode()).to_bytes(4, "little") + data for text in set(values)}
    return b"".join(map(encoded.__getitem__, values))


def _levels(levels: bytes, level_max: int) -> bytes:
    """Encode levels as one bit-packed run, preceded by its length."""
    if not level_max:
        return b""
    run = _varint((len(levels) + 7) // 8 << 1 | 1) + _pack_bits(levels, level_max.bit_length())
    return struct.pack("<I", len(run)) + run


def _pack_bits(numbers: bytes, width: int) -> bytes:
    """Pack numbers of up to three bits, lowest bit first, and pad them to a multiple of eight numbers."""
    packed = int(numbers[::-1].translate(_DIGITS) or b"0", 1 << width)
    return packed.to_bytes((len(numbers) + 7) // 8 * width, "little")


def _thrift(value: object) -> tuple[int, bytes]:
    """Return a value's type code and its encoding in Thrift's compact protocol."""
    if isinstance(value, bool):
        return 1 if value else 2, b""
    if isinstance(value, int):  # Never negative.
        return 6 if isinstance(value, _Int64) else 5, _varint(value << 1)
    if isinstance(value, str):
        return 8, _varint(len(value.encode())) + value.encode()
    if isinstance(value, list):
        codes, items = zip(*map(_thrift, value), strict=True)
        size = _varint(len(items)) if len(items) >= 15 else b""
        return 9, bytes([min(len(items), 15) << 4 | codes[0]]) + size + b"".join(items)
    assert isinstance(value, dict)
    encoded, previous = bytearray(), 0
    for number, field in value.items():
        code, data = _thrift(field)
        encoded.append(number - previous << 4 | code)
        encoded += data
        previous = number
    return 12, bytes(encoded) + b"\0"


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)
