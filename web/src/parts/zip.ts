/** Some texts as one ZIP file, uncompressed: a page cannot save a folder. For less than 4 GiB and names in ASCII. */

const CRCS = Uint32Array.from({ length: 256 }, (_, crc) => {
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xedb88320 ^ (crc >>> 1) : crc >>> 1
  return crc
})
const crc32 = (content: Uint8Array) =>
  ~content.reduce((crc, byte) => CRCS[(crc ^ byte) & 255] ^ (crc >>> 8), -1)

const two = (value: number) => [value & 255, (value >>> 8) & 255]
const four = (value: number) => [...two(value), ...two(value >>> 16)]
const VERSION = two(20)
const FIRST_DAY = four(0x21 << 16) // 1980-01-01: equal texts give equal bytes

export function zipOf(texts: Record<string, string>): Uint8Array<ArrayBuffer> {
  const encoder = new TextEncoder()
  const parts: ArrayLike<number>[] = []
  const directory: number[] = []
  let size = 0
  for (const [title, text] of Object.entries(texts)) {
    const [name, content] = [encoder.encode(title), encoder.encode(text)]
    const sizes = [...four(content.length), ...four(content.length), ...two(name.length), ...two(0)]
    const about = [...VERSION, ...four(0), ...FIRST_DAY, ...four(crc32(content)), ...sizes]
    const head = [...four(0x04034b50), ...about, ...name]
    directory.push(...four(0x02014b50), ...VERSION, ...about, ...Array(10).fill(0), ...four(size), ...name)
    parts.push(head, content)
    size += head.length + content.length
  }
  const counts = [...two(parts.length / 2), ...two(parts.length / 2)]
  const end = [
    ...four(0x06054b50),
    ...four(0),
    ...counts,
    ...four(directory.length),
    ...four(size),
    ...two(0),
  ]
  const whole = new Uint8Array(size + directory.length + end.length)
  let place = 0
  for (const part of [...parts, directory, end]) {
    whole.set(part, place)
    place += part.length
  }
  return whole
}
