import { expect, test } from "vitest"
import { decodeText } from "./textDecoding"

const TEXT = "Grüße, naïve café: 5 €\r\nவணக்கம்"
const utf16 = (text: string, isBig: boolean) => {
  const bytes = new Uint8Array(text.length * 2)
  const view = new DataView(bytes.buffer)
  for (let index = 0; index < text.length; index++) view.setUint16(index * 2, text.charCodeAt(index), !isBig)
  return bytes
}

test("UTF-8 is read with or without a byte-order mark", () => {
  const utf8 = new TextEncoder().encode(TEXT)
  for (const bytes of [utf8, new Uint8Array([0xef, 0xbb, 0xbf, ...utf8])])
    expect(decodeText(bytes)).toBe(TEXT)
})

test("UTF-16 is refused with or without a byte-order mark", () => {
  for (const text of ["plain", TEXT, `\ufeff${TEXT}`])
    for (const isBig of [false, true]) expect(() => decodeText(utf16(text, isBig))).toThrow("UTF-16")
})

test("another encoding is not guessed, and a picture is not text", () => {
  const thai = new Uint8Array([0xa2, 0xe9, 0xd2, 0xc7])
  const png = new Uint8Array([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a, 0, 0, 0, 0x0d, 0x49, 0x48])
  for (const bytes of [thai, png]) expect(() => decodeText(bytes)).toThrow("Save it as UTF-8")
})

test("an empty file is an empty text", () => {
  expect(decodeText(new Uint8Array())).toBe("")
})
