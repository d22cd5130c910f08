/** Files in values: `{"$bytes": …}` in JSON, with their type and name where these are known. */

import { apiFetch, apiPath, type Json, upload } from "./api"
import { bytes, count } from "./format"
import { type FileValue, fromJson, isFile, isLongNumber, isStored, sizeOf } from "./json"
import type { MaskedDataReader } from "./masks/reader"

/** Bigger ones go to the node's store before the request, which may have 10 MiB, and has a third more in base64. */
const INLINE_MAX = 2 ** 20
/** Of one value, as the node has it, with room for the file's type and name. */
export const VALUE_MAX = 64 * 2 ** 20 - 1024

/** What is shown of a file, and how its content is had. */
export interface FileInfo {
  name: string
  type: string
  size: number
  /** As what it can be shown in place. */
  picture: string | undefined
  content: () => BlobPart
}

const PICTURES: [type: string, begin: RegExp][] = [
  ["image/png", /^\x89PNG\r\n\x1a\n/],
  ["image/jpeg", /^\xff\xd8\xff/],
  ["image/gif", /^GIF8[79]a/],
  ["image/webp", /^RIFF[^]{4}WEBP/],
]
export const SVG = "image/svg+xml"

/** By how it begins: what a file says of itself may be wrong. */
function pictureType(firstBytes: string, type: string): string | undefined {
  const found = PICTURES.find(([, pattern]) => pattern.test(firstBytes))?.[0]
  return found ?? (type.startsWith(SVG) ? SVG : undefined)
}

/** A name for a file that has none, from its type: `file.pdf`. */
function nameFor(type: string): string {
  const [, ending = "bin"] =
    /^\w+\/([a-z0-9]{2,4})(?=$|[ ;]|\+xml)/.exec(type.replace("/plain", "/txt")) ?? []
  return `file.${ending}`
}

export function fileInfoOf(file: FileValue): FileInfo {
  const type = typeof file.type === "string" ? file.type : ""
  return {
    name: typeof file.name === "string" && file.name ? file.name : nameFor(type),
    type,
    size: sizeOf(file),
    picture: pictureType(atob(file.$bytes.slice(0, 16)), type),
    content: () => decodeBase64(file.$bytes),
  }
}

function decodeBase64(base64: string): Uint8Array<ArrayBuffer> {
  const binary = atob(base64)
  const content = new Uint8Array(binary.length)
  for (let index = 0; index < binary.length; index++) content[index] = binary.charCodeAt(index)
  return content
}

/** The parts of a value that are such ones, `most` of them. */
export function findNested<T extends Json>(
  value: Json | undefined,
  matches: (part: Json) => part is T,
  limit = Infinity,
): T[] {
  const found: T[] = []
  const visit = (part: Json) => {
    if (found.length >= limit || typeof part !== "object" || part === null || isLongNumber(part)) return
    if (matches(part)) found.push(part)
    else Object.values(part).forEach(visit)
  }
  if (value !== undefined) visit(value)
  return found
}

/** Saved as it is, under its name. The type stays away: nothing of it is ever opened as a page of this node. */
export function save({ name, content }: Pick<FileInfo, "name" | "content">) {
  const link = document.createElement("a")
  link.href = URL.createObjectURL(new Blob([content()]))
  link.download = name
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000) // by then the browser has it
}

/** Throws for what is too big, with both sizes. */
export function checkSize(size: number, limit = VALUE_MAX, holder = "a value") {
  if (size <= limit) return
  const shown = bytes(size) === bytes(limit) ? (exact: number) => `${count(exact)} B` : bytes
  throw new Error(`it has ${shown(size)}, and ${holder} may have ${shown(limit)}.`)
}

const base64Of = (content: Blob) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader()
    reader.onload = () => resolve(`${reader.result}`.replace(/^[^,]*,?/, ""))
    reader.onerror = () => reject(new Error("it cannot be read: it may have been moved or changed."))
    reader.readAsDataURL(content)
  })

/** A chosen file as a value: small ones are in it, big ones in the node's store. A definition has to hold them. */
export async function fileToValue(file: File, isDefinition = false): Promise<Json> {
  if (isDefinition) checkSize(file.size, INLINE_MAX, "a file in a definition")
  checkSize(file.size)
  if (file.size > INLINE_MAX) return { ...(await upload(file, { format: "bytes", name: file.name })) }
  return { $bytes: await base64Of(file), ...(file.type && { type: file.type }), name: file.name }
}

/** A value as a request can carry it: where its files are big together, or others lie in the node's store already, they
 * go there first. One that names others has room for 32 KiB besides. */
export async function uploadFilesIfLarge(value: Json): Promise<Json> {
  const size = findNested(value, isFile).reduce((sum, file) => sum + sizeOf(file), 0)
  return size > (findNested(value, isStored, 1).length ? SMALL_FILE_MAX : INLINE_MAX)
    ? uploadFiles(value)
    : value
}

const SMALL_FILE_MAX = 1024

/** One after the other: the node takes some uploads at once, and has other guests. */
async function uploadFiles(value: Json): Promise<Json> {
  if (typeof value !== "object" || value === null || isLongNumber(value)) return value
  if (isFile(value)) {
    if (sizeOf(value) <= SMALL_FILE_MAX) return value
    const { type, content } = fileInfoOf(value)
    const name: Record<string, string> = typeof value.name === "string" ? { name: value.name } : {}
    return { ...(await upload(new Blob([content()], { type }), { format: "bytes", ...name })) }
  }
  const changed: [string, Json][] = []
  for (const [key, item] of Object.entries(value)) changed.push([key, await uploadFiles(item)])
  return Array.isArray(value) ? changed.map(([, item]) => item) : Object.fromEntries(changed)
}

const fileMetadataOf = (response: Response): { name: string; type: string } | undefined => {
  const [, given = ""] =
    /^attachment(?:; filename\*=UTF-8''(\S+))?/.exec(response.headers.get("Content-Disposition") ?? "") ?? []
  const type = response.headers.get("Content-Type") ?? ""
  return response.headers.has("Content-Disposition")
    ? { name: decodeURIComponent(given) || nameFor(type), type }
    : undefined
}

/** Where a big value is fetched, by its name. */
export const payloadUrl = (name: string) => `${apiPath("payloads", name)}?format=plain`

/** What a big value in the node's store is called; undefined: it is no file. */
export const fetchPayloadMetadata = async (url: string, signal: AbortSignal, reason?: string) =>
  fileMetadataOf(await apiFetch(url, { method: "HEAD", signal, reason }))

/** A big value out of the node's store. */
export async function fetchPayload(
  url: string,
  reader: MaskedDataReader,
): Promise<{ value: Json } | { file: FileInfo }> {
  const response = await apiFetch(url, { reason: reader.reason })
  const labels = fileMetadataOf(response)
  if (!labels) {
    const text = await response.text()
    await reader.note(text)
    return { value: response.headers.get("Content-Type")?.startsWith("text/") ? text : fromJson(text) }
  }
  const file = await response.blob()
  const firstBytes = String.fromCharCode(...new Uint8Array(await file.slice(0, 12).arrayBuffer()))
  return {
    file: { ...labels, size: file.size, picture: pictureType(firstBytes, labels.type), content: () => file },
  }
}
