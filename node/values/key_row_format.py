"""The stored format of key rows, which backups and the key-value store also need. See `class_keys.py` for their use."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from node.authorization.caller import DEFAULT_TENANT
from node.values.classified_format import DataClasses, decode_classes
from node.values.data_subjects import count_people

KEY_ROWS_TABLE: Final = "key_rows"
SUBJECTS_TABLE: Final = "key_subjects"


class KeyRow(Struct, array_like=True, frozen=True, gc=False):
    """The keys of one execution, of its loop items about one data subject, or of one stored value.

    The row belongs to the slice of that execution or key. An item's keys are derived from its execution's keys for as
    long as those exist. Its data classes, workflow, hosts and times also come from the execution (`KeyRows.owner`).
    """

    tenant: str
    names: str = ""  # see `classes`
    seed: bytes = b""  # empty once any data class is erased; `parts` then has the others
    subjects: bytes = b""  # digests, joined (node/values/data_subjects.py)
    workflow: str = ""
    ended: int = 0  # cluster time at which its last user ended
    users: int = 0  # live executions that need it, including forks; 1 while a stored value exists
    hosts: tuple[str, ...] = ()  # hosts that classified values were sent to
    execution: str = ""  # set only if it differs from the row id; see `execution_of`
    feeds: tuple[bytes, ...] = ()  # rows whose values may reveal this row's; erased with it
    inner: bytes = b""  # some subjects of the rows that feed it
    uploads: tuple[bytes, ...] = ()  # payloads that the classified values were uploaded as
    steps: dict[str, DataClasses] = {}  # data classes of steps, from classifications outside the definition
    kept: str = ""  # name of the stored value that the row belongs to
    parts: dict[str, bytes] = {}
    erased: dict[str, int] = {}  # data class -> time of erasure
    is_barred: bool = False  # a legal hold blocks its erasure; decrypting requires `data:held`
    follows: bytes = b""  # the row of a parent or a fork's origin, which feeds this one but cannot list it
    former_feeds: tuple[bytes, ...] = ()  # its `feeds` until its execution restarted
    signal_rows: dict[bytes, tuple[bytes, ...]] = {}  # payload of an inherited signal -> the rows it may need

    @property
    def classes(self) -> DataClasses:
        """The data classes that values were encrypted with and that can still be decrypted."""
        return decode_classes(self.names)

    @property
    def is_shared(self) -> bool:
        """Whether the row concerns more than one person."""
        return count_people(self.subjects + self.inner) > 1


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(KeyRow).decode
_IDLE_FIELD_COUNT: Final = KeyRow.__struct_fields__.index("users")
_COMMON_FIELD_COUNT: Final = KeyRow.__struct_fields__.index("hosts") + 1
_LEVEL_19_FIELD_COUNT: Final = KeyRow.__struct_fields__.index("former_feeds")
_UNUSED: Final = astuple(KeyRow(""))


def encode_row(row: KeyRow) -> bytes:
    """Encode a row compactly, omitting the default tenant's name and unused trailing fields."""
    fields = astuple(row)
    if fields[_COMMON_FIELD_COUNT:] == _UNUSED[_COMMON_FIELD_COUNT:]:
        fields = fields[: _COMMON_FIELD_COUNT if row.users or row.hosts else _IDLE_FIELD_COUNT]
    elif not (row.former_feeds or row.signal_rows):
        fields = fields[:_LEVEL_19_FIELD_COUNT]
    return _encode(("", *fields[1:]) if row.tenant == DEFAULT_TENANT else fields)


def decode_row(encoded: bytes) -> KeyRow:
    """Decode a row. Raises `msgspec.DecodeError` if it is malformed."""
    row = _decode(encoded)
    return row if row.tenant else replace(row, tenant=DEFAULT_TENANT)
