/** Decodes a file as UTF-8, or as UTF-16 if it has that byte-order mark. Other encodings are never guessed. */

function encodingOf([a, b]: Uint8Array): string {
  if (a === 0xff && b === 0xfe) return "utf-16le"
  if (a === 0xfe && b === 0xff) return "utf-16be"
  return "utf-8"
}

/** Decode a file. Return undefined for binary data, and for text in another encoding. */
export function tryDecodeText(bytes: Uint8Array): string | undefined {
  let text: string
  try {
    text = new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
  return text.includes("\0") || text.startsWith("%PDF-") ? undefined : text // A short PDF may have no zero bytes.
}

/** Decode a file like `tryDecodeText`, but throw if it is not Unicode text. */
export function decodeText(bytes: Uint8Array): string {
  const text = tryDecodeText(bytes)
  if (text === undefined)
    throw new Error(
      "it is not UTF-8 text. Save it as UTF-8, or use an input of type bytes for a binary file.",
    )
  return text
}
