/** Decodes a file as text, detecting its encoding. */

export interface FileText {
  text: string
  /** A warning for the user if the encoding is uncertain, and otherwise empty. */
  note: string
}

const ENCODING_WARNING =
  "The file is not UTF-8, so it was read as Windows-1252. Check its accented characters."
const SAMPLE_BYTES = 4096

/** Count the zero bytes at even and odd offsets. Latin text in UTF-16 has one in each character. */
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

/** Decode UTF-8 or UTF-16, with or without a byte-order mark, or else Windows-1252. Return undefined for binary data. */
export function tryDecodeText(bytes: Uint8Array): FileText | undefined {
  let found: FileText
  try {
    found = { text: new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes), note: "" }
  } catch {
    found = { text: new TextDecoder("windows-1252").decode(bytes), note: ENCODING_WARNING }
  }
  const isText = !found.text.includes("\0") && !found.text.startsWith("%PDF-") // A short PDF may have no zero bytes.
  return isText ? found : undefined
}

/** Decode text like `tryDecodeText`, but throw for binary data. */
export function decodeText(bytes: Uint8Array): FileText {
  const found = tryDecodeText(bytes)
  if (!found) throw new Error("it is not a text file. Use an input of type bytes for binary files.")
  return found
}
