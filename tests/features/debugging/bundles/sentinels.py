"""Unique strings and numbers for detecting leaks, and a search that finds them in many encodings."""

from __future__ import annotations

import base64
import io
import json
import struct
import zipfile
from hashlib import sha256
from urllib.parse import quote, quote_plus

import msgpack

from node.features.debugging.bundles.format.file import unpack_bundle

_SHORTEST = 8  # Minimum pattern length in bytes. Shorter ones match by chance.


class Sentinels(dict):
    """Sentinel values, keyed by the place where each is planted."""

    def _drawn(self, place):
        assert place not in self
        return sha256(place.encode()).hexdigest()

    def word(self, place):
        self[place] = "zq" + self._drawn(place)[:12]
        return self[place]

    def text(self, place):
        """Return a sentinel string with characters that each encoding escapes differently."""
        return f'{self.word(place)} "ü/語&\\'

    def whole(self, place, digits=11):
        self[place] = 10 ** (digits - 1) + int(self._drawn(place), 16) % (8 * 10 ** (digits - 1))
        return self[place]

    def fraction(self, place):
        self[place] = (self.whole(place) // 10 * 10 + 7) / 1000
        return self[place]

    def found_in(self, file: bytes) -> set[str]:
        """Return the places whose sentinels occur in a debug bundle's raw, unzipped or decoded content."""
        with zipfile.ZipFile(io.BytesIO(file)) as archive:
            contents = [file, *map(archive.read, archive.namelist())]
        contents.append(msgpack.packb(_plain(unpack_bundle(file))))
        whole = b"\0".join(contents).replace(b"." * 100, b"")  # Remove the padding of large values.
        beginnings = {whole[at : at + _SHORTEST] for at in range(len(whole))}
        return {
            place
            for place, each in self.items()
            if any(form[:_SHORTEST] in beginnings and form in whole for form in encodings_of(each))
        }


def _plain(bundle):
    return [[s.record, s.payload, [part.moves for part in s.parts]] for s in bundle.sources.values()]


def encodings_of(planted) -> set[bytes]:
    text = planted if isinstance(planted, str) else repr(planted)
    raw = {text.encode(), text.upper().encode(), text.encode("utf-16-le"), text.encode("utf-16-be")}
    if not isinstance(planted, str):
        raw |= {struct.pack(">d", planted), struct.pack("<d", planted), msgpack.packb(planted)}
    forms = raw | {each.encode() for each in (json.dumps(text)[1:-1], quote(text), quote_plus(text))}
    forms.add("".join(f"\\u{ord(char):04x}" for char in text).encode())
    forms.add("".join(f"%{byte:02X}" for byte in text.encode()).encode())
    for each in raw:
        forms |= {each.hex().encode(), each.hex().upper().encode()}
        for offset in range(3):
            whole_groups = each[offset : offset + (len(each) - offset) // 3 * 3]
            forms |= {base64.b64encode(whole_groups), base64.urlsafe_b64encode(whole_groups)}
    return {form for form in forms if len(form) >= _SHORTEST}
