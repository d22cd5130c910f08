/** Decodes the files that a user opens. They must be UTF-8. */

export const SAVE_AS_UTF8 = "Save it as UTF-8, not as UTF-16 or Windows-1252."

/** Decode a file. Return undefined for binary data, and for text in another encoding. */
export function tryDecodeText(bytes: Uint8Array): string | undefined {
  let text: string
  try {
    text = new TextDecoder("utf-8", { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
  return text.includes("\0") || text.startsWith("%PDF-") ? undefined : text // A short PDF may have no zero bytes.
}

/** Decode a file like `tryDecodeText`, but throw if it is not UTF-8 text. */
export function decodeText(bytes: Uint8Array): string {
  const text = tryDecodeText(bytes)
  if (text === undefined)
    throw new Error(`it is not UTF-8 text. ${SAVE_AS_UTF8} For a binary file, use an input of type bytes.`)
  return text
}
