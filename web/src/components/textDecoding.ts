/** The text of a file, whatever it was saved as. */

export interface FileText {
  text: string
  /** What its reader should know: empty where there was no doubt. */
  note: string
}

const ENCODING_WARNING = "It is not UTF-8, so it was read as Windows-1252: have a look at its accents."
const SAMPLE_BYTES = 4096

/** How often a 0 stands at even and at odd places: latin texts in UTF-16 have one beside each letter. */
function countZeroBytes(bytes: Uint8Array): [even: number, odd: number] {
  const counts: [number, number] = [0, 0]
  bytes.subarray(0, SAMPLE_BYTES).forEach((byte, index) => {
    if (!byte) counts[index % 2]++
  })
  return counts
}

function encodingOf(bytes: Uint8Array): string {
  const [a, b] = bytes
  if (a === 0xff && b === 0xfe) return "utf-16le"
  if (a === 0xfe && b === 0xff) return "utf-16be"
  const [even, odd] = countZeroBytes(bytes)
  const threshold = Math.min(bytes.length, SAMPLE_BYTES) / 5
  if (odd > threshold && even < odd / 10) return "utf-16le"
  if (even > threshold && odd < even / 10) return "utf-16be"
  return "utf-8"
}

/** UTF-8 or UTF-16, with a byte-order mark or without, else Windows-1252; undefined for what is no text. */
export function tryDecodeText(bytes: Uint8Array): FileText | undefined {
  let found: FileText
  try {
    found = { text: new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes), note: "" }
  } catch {
    found = { text: new TextDecoder("windows-1252").decode(bytes), note: ENCODING_WARNING }
  }
  const isText = !found.text.includes("\0") && !found.text.startsWith("%PDF-") // a short PDF may have no zeros
  return isText ? found : undefined
}

/** The same; throws for what is no text. */
export function decodeText(bytes: Uint8Array): FileText {
  const found = tryDecodeText(bytes)
  if (!found) throw new Error("it is no text. An input of type bytes takes any file.")
  return found
}
