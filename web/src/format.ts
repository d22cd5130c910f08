/** Formats times, sizes and values for display. */

import type { EtaRange, ExecutionSummary, Json } from "./api"
import { isFile, isStored, sizeOf } from "./json"

export const ms = (time: string | null | undefined) => (time ? Date.parse(time) : 0)

/** Formats an execution's duration. If it is still running, formats the time since its acceptance. */
export const executionDuration = (
  execution: { created_at: string; finished_at: string | null; duration_s?: number | null },
  now: number,
) =>
  duration(
    typeof execution.duration_s === "number"
      ? execution.duration_s * 1000
      : (ms(execution.finished_at) || now) - ms(execution.created_at),
  )

/** Format a duration, for example "340 µs", "4.2 s", "3 m 20 s" or "4 d 3 h". */
export function duration(milliseconds: number): string {
  if (!Number.isFinite(milliseconds)) return "–"
  if (milliseconds <= 0) return "0 ms"
  if (milliseconds < 1) return `${Math.round(milliseconds * 1000)} µs`
  if (milliseconds < 1000) return `${Math.round(milliseconds)} ms`
  const seconds = milliseconds / 1000
  if (seconds < 60) return `${seconds < 10 ? seconds.toFixed(1) : Math.floor(seconds)} s`
  const units: [number, string, number, string][] = [
    [3600, "m", 60, "s"],
    [86400, "h", 3600, "m"],
    [Infinity, "d", 86400, "h"],
  ]
  const [, big, , small] = units.find(([limit]) => seconds < limit)!
  const size = { m: 60, h: 3600, d: 86400 }[big]!
  const rest = Math.floor((seconds % size) / { s: 1, m: 60, h: 3600 }[small]!)
  return `${Math.floor(seconds / size)} ${big}${rest ? ` ${rest} ${small}` : ""}`
}

/** Format a past time using only its largest unit: "now", "40 s ago" or "8 m ago". */
export function ago(time: string, now: number): string {
  const seconds = Math.floor((now - Date.parse(time)) / 1000)
  if (seconds < 1) return "now"
  const [size, unit] =
    seconds < 60 ? [1, "s"] : seconds < 3600 ? [60, "m"] : seconds < 172_800 ? [3600, "h"] : [86_400, "d"]
  return `${Math.floor(seconds / Number(size))} ${unit} ago`
}

const clock = new Intl.DateTimeFormat(undefined, {
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
})
const day = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "short" })

/** Format a time as "14:03:22" if it is today, and as "12 Nov 14:03:22" otherwise. */
export function formatTime(time: string | number | null | undefined): string {
  if (!time) return "–"
  const date = new Date(time)
  const isToday = date.toDateString() === new Date().toDateString()
  return isToday ? clock.format(date) : `${day.format(date)} ${clock.format(date)}`
}

const minutes = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" })

/**
 * Format a time range, rounded outwards: "14:05 to 14:20". Seconds are shown if the range is narrow or ends soon,
 * and dates if it is not today.
 */
export function formatEtaRange({ earliest, latest }: EtaRange, now = Date.now()): string {
  const isFine = ms(latest) - Math.max(now, ms(earliest)) < 120_000
  const unit = isFine ? 1000 : 60_000
  const ends = [Math.floor(ms(earliest) / unit) * unit, Math.ceil(ms(latest) / unit) * unit]
  const days = [now, ...ends].map((time) => new Date(time).toDateString())
  const dayOf = (index: number) => (days[index] === days[index + 1] ? "" : `${day.format(ends[index])} `)
  return ends.map((time, index) => dayOf(index) + (isFine ? clock : minutes).format(time)).join(" to ")
}

export const formatUtcTime = (time: string | number) =>
  new Date(time).toISOString().replace("T", " ").replace("Z", " UTC")

/** Return the suffix of an execution ID. It is enough to identify the execution, and the CLI accepts it. */
export const shortId = (id: string) => id.slice(-10)

const numberFormat = new Intl.NumberFormat("en")
export const count = (value: number) => numberFormat.format(value)

export function bytes(size: number): string {
  if (size < 1024) return `${size} B`
  const power = Math.min(4, Math.floor(Math.log2(size) / 10))
  return `${(size / 1024 ** power).toFixed(1)} ${["", "KiB", "MiB", "GiB", "TiB"][power]}`
}

/** Format a count with its noun: "1 step", "2 steps". */
export const pluralize = (value: number, what: string) => `${count(value)} ${what}${value === 1 ? "" : "s"}`

/** Summarize a file by its name and size, and a stored payload by its size. Other values are unchanged. */
function summarizePayload(value: Json): Json {
  if (isFile(value)) return `${value.name || value.type || "file"} (${bytes(sizeOf(value))})`
  return isStored(value) && value.bytes ? `(${bytes(value.bytes)})` : value
}

/** Return a preview of a value that is at most `width` characters long. */
export function brief(value: Json | undefined, width = 60): string {
  if (value === undefined) return ""
  const whole = summarizePayload(value)
  const text =
    typeof whole === "string" ? whole : JSON.stringify(whole, (_key, part) => summarizePayload(part))
  return text.length > width ? `${text.slice(0, width - 1)}…` : text
}

/** Return the time at which a delayed or debounced execution will start, if that is still in the future. */
export const pendingStart = (
  { starts_at, finished_at }: Pick<ExecutionSummary, "starts_at" | "finished_at">,
  now: number,
) => (starts_at && !finished_at && ms(starts_at) > now ? starts_at : undefined)

export const words = (name: string) => name.replaceAll("_", " ")

export const sentence = (text: string) =>
  text.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".")

/** Quote a string as one argument for a POSIX shell. */
export const shellQuote = (word: string) =>
  /^[\w@:/.-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
