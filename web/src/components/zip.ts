/**
 * Builds an uncompressed ZIP archive of texts, because a page cannot save a folder. It must be under 4 GiB, with
 * ASCII file names.
 */

const CRCS = Uint32Array.from({ length: 256 }, (_, crc) => {
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xedb88320 ^ (crc >>> 1) : crc >>> 1
  return crc
})
const crc32 = (content: Uint8Array) =>
  ~content.reduce((crc, byte) => CRCS[(crc ^ byte) & 255] ^ (crc >>> 8), -1)

const uint16 = (value: number) => [value & 255, (value >>> 8) & 255]
const uint32 = (value: number) => [...uint16(value), ...uint16(value >>> 16)]
const VERSION = uint16(20)
const DOS_EPOCH = uint32(0x21 << 16) // 1980-01-01. A fixed date makes the output reproducible.

export function zipOf(texts: Record<string, string>): Uint8Array<ArrayBuffer> {
  const encoder = new TextEncoder()
  const parts: ArrayLike<number>[] = []
  const directory: number[] = []
  let size = 0
  for (const [title, text] of Object.entries(texts)) {
    const [name, content] = [encoder.encode(title), encoder.encode(text)]
    const sizes = [...uint32(content.length), ...uint32(content.length), ...uint16(name.length), ...uint16(0)]
    const metadata = [...VERSION, ...uint32(0), ...DOS_EPOCH, ...uint32(crc32(content)), ...sizes]
    const head = [...uint32(0x04034b50), ...metadata, ...name]
    directory.push(
      ...uint32(0x02014b50),
      ...VERSION,
      ...metadata,
      ...Array(10).fill(0),
      ...uint32(size),
      ...name,
    )
    parts.push(head, content)
    size += head.length + content.length
  }
  const counts = [...uint16(parts.length / 2), ...uint16(parts.length / 2)]
  const end = [
    ...uint32(0x06054b50),
    ...uint32(0),
    ...counts,
    ...uint32(directory.length),
    ...uint32(size),
    ...uint16(0),
  ]
  const archive = new Uint8Array(size + directory.length + end.length)
  let offset = 0
  for (const part of [...parts, directory, end]) {
    archive.set(part, offset)
    offset += part.length
  }
  return archive
}
