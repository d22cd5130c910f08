import { expect, test } from "vitest"
import { decodeText } from "./textDecoding"

const TEXT = "Grüße, naïve café: 5 €\r\nவணக்கம்"
const utf16 = (text: string, isBig: boolean) => {
  const bytes = new Uint8Array(text.length * 2)
  const view = new DataView(bytes.buffer)
  for (let index = 0; index < text.length; index++) view.setUint16(index * 2, text.charCodeAt(index), !isBig)
  return bytes
}

test("a text is the same whatever Unicode it was saved as, with a byte-order mark or without", () => {
  const utf8 = new TextEncoder().encode(TEXT)
  for (const bytes of [utf8, new Uint8Array([0xef, 0xbb, 0xbf, ...utf8])])
    expect(decodeText(bytes)).toEqual({ text: TEXT, note: "" })
  for (const isBig of [false, true]) {
    expect(decodeText(utf16(`\ufeff${TEXT}`, isBig))).toEqual({ text: TEXT, note: "" })
    expect(decodeText(utf16("plain and latin", isBig))).toEqual({ text: "plain and latin", note: "" })
  }
})

test("text that is not Unicode is read as Windows-1252, with a warning", () => {
  const bytes = new Uint8Array([0xfc, 0x62, 0x65, 0x72])
  expect(decodeText(bytes)).toMatchObject({ text: "über", note: expect.stringContaining("Windows-1252") })
})

test("a picture is no text", () => {
  const png = new Uint8Array([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a, 0, 0, 0, 0x0d, 0x49, 0x48])
  expect(() => decodeText(png)).toThrow("not a text file")
})

test("an empty file is an empty text", () => {
  expect(decodeText(new Uint8Array())).toEqual({ text: "", note: "" })
})
