/** Helpers for file values, which appear in JSON as `{"$bytes": …}` with an optional type and name. */

import { apiFetch, apiPath, type Json, upload } from "./api"
import { bytes, count } from "./format"
import { type FileValue, fromJson, isFile, isLongNumber, isStored, sizeOf } from "./json"
import type { MaskedDataReader } from "./masks/reader"

/** Larger files are uploaded to the payload store first. A request is limited to 10 MiB, and base64 adds a third. */
const INLINE_MAX = 2 ** 20
/** The node's size limit for one value, less an allowance for the file's type and name. */
export const VALUE_MAX = 64 * 2 ** 20 - 1024

/** A file's metadata, and a function that returns its content. */
export interface FileInfo {
  name: string
  type: string
  size: number
  /** The image media type, if the file can be previewed inline. */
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

/** Detect the image type from the first bytes, because the declared type may be wrong. */
function pictureType(firstBytes: string, type: string): string | undefined {
  const found = PICTURES.find(([, pattern]) => pattern.test(firstBytes))?.[0]
  return found ?? (type.startsWith(SVG) ? SVG : undefined)
}

/** Derive a default file name from a media type, such as `file.pdf`. */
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

/** Return up to `limit` nested values that match the predicate. */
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

/** Download a file under its name. The media type is omitted, so the browser never opens it as a page of this origin. */
export function save({ name, content }: Pick<FileInfo, "name" | "content">) {
  const link = document.createElement("a")
  link.href = URL.createObjectURL(new Blob([content()]))
  link.download = name
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000) // The download has started by then.
}

/** Throw an error that states both sizes if `size` exceeds the limit. */
export function checkSize(size: number, limit = VALUE_MAX, holder = "a value") {
  if (size <= limit) return
  const shown = bytes(size) === bytes(limit) ? (exact: number) => `${count(exact)} B` : bytes
  throw new Error(`its size is ${shown(size)}, and the limit for ${holder} is ${shown(limit)}.`)
}

const base64Of = (content: Blob) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader()
    reader.onload = () => resolve(`${reader.result}`.replace(/^[^,]*,?/, ""))
    reader.onerror = () => reject(new Error("it cannot be read. It may have been moved or changed."))
    reader.readAsDataURL(content)
  })

/**
 * Convert a selected file to a value. Small files are inlined and large ones are uploaded. Files in a definition
 * must be inlined.
 */
export async function fileToValue(file: File, isDefinition = false): Promise<Json> {
  if (isDefinition) checkSize(file.size, INLINE_MAX, "a file in a definition")
  checkSize(file.size)
  if (file.size > INLINE_MAX) return { ...(await upload(file, { format: "bytes", name: file.name })) }
  return { $bytes: await base64Of(file), ...(file.type && { type: file.type }), name: file.name }
}

/**
 * Make a value fit in a request by uploading its files to the payload store if necessary.
 *
 * The threshold is lower if the value already references payloads, because such a value can contain only 32 KiB of
 * other data.
 */
export async function uploadFilesIfLarge(value: Json): Promise<Json> {
  const size = findNested(value, isFile).reduce((sum, file) => sum + sizeOf(file), 0)
  return size > (findNested(value, isStored, 1).length ? SMALL_FILE_MAX : INLINE_MAX)
    ? uploadFiles(value)
    : value
}

const SMALL_FILE_MAX = 1024

/**
 * Replace all but small files with payload references. Uploads are sequential, because the node limits concurrent
 * uploads across all clients.
 */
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

/** Return the download URL of a stored payload. */
export const payloadUrl = (name: string) => `${apiPath("payloads", name)}?format=plain`

/** Fetch the file name and type of a stored payload. Return undefined if it is not a file. */
export const fetchPayloadMetadata = async (url: string, signal: AbortSignal, reason?: string) =>
  fileMetadataOf(await apiFetch(url, { method: "HEAD", signal, reason }))

/** Download a stored payload as a value or a file. */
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
