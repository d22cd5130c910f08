"""The Python step of thumbnails.json: `thaiyyal-node start --load examples.thumbnails` registers it.

It needs nothing but Python, so it reads the usual PNGs only (8 bits a colour, not interlaced). With Pillow, any format:

    image = Image.open(io.BytesIO(base64.b64decode(picture)))
    image.thumbnail((width, image.height))
"""

from __future__ import annotations

import base64
import struct
import zlib
from typing import Any

from thaiyyal import StepContext, StepFailed, step_type

CHANNELS = {0: 1, 2: 3, 4: 2, 6: 4}  # by colour type: grey, RGB, and both with transparency


@step_type("resize_picture", effect="pure")
def resize_picture(*, picture: str, width: int, ctx: StepContext) -> dict[str, Any]:
    """The picture, base64 both ways, in this width or its own if that is less."""
    old_width, old_height, colour, rows = read_png(base64.b64decode(picture))
    width = min(int(width), old_width)
    height = max(1, round(old_height * width / old_width))
    size = CHANNELS[colour]
    resized = []
    for y in range(height):
        row = rows[y * old_height // height]
        pixels = (x * old_width // width * size for x in range(width))
        resized.append(b"".join(row[start : start + size] for start in pixels))
    ctx.log("resized", width=width, height=height)
    return {
        "picture": base64.b64encode(write_png(width, height, colour, resized)).decode(),
        "width": width,
        "height": height,
    }


def read_png(content: bytes) -> tuple[int, int, int, list[bytes]]:
    """Width, height, colour type, and the bytes of each row. What it cannot read fails for good: no retry helps."""
    if content[:8] != b"\x89PNG\r\n\x1a\n":
        raise StepFailed("this is no PNG", code="no_png", retryable=False)
    width, height, depth, colour, _, _, interlaced = struct.unpack(">IIBBBBB", content[16:29])
    if depth != 8 or colour not in CHANNELS or interlaced:
        raise StepFailed(
            "only PNGs with 8 bits a colour, not interlaced", code="unusual_png", retryable=False
        )
    packed, place = b"", 8
    while place < len(content):
        length, kind = struct.unpack(">I4s", content[place : place + 8])
        packed += content[place + 8 : place + 8 + length] if kind == b"IDAT" else b""
        place += length + 12
    lines, step = zlib.decompress(packed), width * CHANNELS[colour] + 1
    rows = [bytes(step - 1)]
    for start in range(0, height * step, step):
        rows.append(unfilter(lines[start], lines[start + 1 : start + step], rows[-1], CHANNELS[colour]))
    return width, height, colour, rows[1:]


def unfilter(kind: int, line: bytes, above: bytes, size: int) -> bytes:
    """A row as it was before it was made easy to compress (PNG specification, section 9)."""
    row = bytearray(line)
    for i in range(len(row)):
        left, up = (row[i - size] if i >= size else 0), above[i]
        corner = above[i - size] if i >= size else 0
        nearest = min((left, up, corner), key=lambda near: abs(left + up - corner - near))
        row[i] = (row[i] + (0, left, up, (left + up) // 2, nearest)[kind]) & 255
    return bytes(row)


def write_png(width: int, height: int, colour: int, rows: list[bytes]) -> bytes:
    """The file."""
    header = struct.pack(">IIBBBBB", width, height, 8, colour, 0, 0, 0)
    lines = zlib.compress(b"".join(b"\0" + row for row in rows))
    chunks = [(b"IHDR", header), (b"IDAT", lines), (b"IEND", b"")]
    packed = (
        struct.pack(">I", len(c)) + kind + c + struct.pack(">I", zlib.crc32(kind + c)) for kind, c in chunks
    )
    return b"\x89PNG\r\n\x1a\n" + b"".join(packed)
