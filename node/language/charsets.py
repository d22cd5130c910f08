"""Maps charset names from HTTP headers and users to Python codecs, for charsets other than UTF-8."""

from __future__ import annotations

import re
from encodings.aliases import aliases
from typing import Final

_SINGLE_BYTE_CODECS: Final = frozenset(
    (
        *("latin_1", "koi8_r", "koi8_u", "mac_roman", "cp437", "cp850", "cp852", "cp866", "cp874", "tis_620"),
        *(f"iso8859_{part}" for part in (2, 3, 4, 5, 6, 7, 8, 9, 10, 13, 14, 15, 16)),
        *(f"cp{page}" for page in range(1250, 1259)),
    )
)
MULTI_BYTE_CODECS: Final = frozenset(
    (
        *("utf_16", "utf_16_le", "utf_16_be", "utf_32", "utf_32_le", "utf_32_be"),
        *("gb2312", "gbk", "gb18030", "big5", "big5hkscs"),
        *("shift_jis", "cp932", "euc_jp", "iso2022_jp", "euc_kr", "cp949"),
    )
)
"""The supported multi-byte charsets. Other Python codecs are not charsets, or are slow on crafted input."""


def codec_for_charset(label: str) -> str:
    """Return the Python codec for a charset name, or "" for UTF-8 and for unsupported names."""
    key = re.sub("[^a-z0-9]+", "_", label.strip().lower())
    codec: str = "cp874" if key == "windows_874" else aliases.get(key, key)  # Python lacks this alias.
    return codec if codec in _SINGLE_BYTE_CODECS or codec in MULTI_BYTE_CODECS else ""
