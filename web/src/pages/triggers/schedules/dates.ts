/** Helpers for calendar dates, which are strings such as `2027-01-04` and have no time zone. */

import { duration } from "../../../format"
import { browserTimeZone } from "../../../components/timeZones"

const DAY_MS = 86_400_000
const parseDay = (day: string) => Date.parse(`${day}T00:00Z`)
const formatDay = (timestamp: number) => new Date(timestamp).toISOString().slice(0, 10)

/** Return the local date of a timestamp with an offset, such as `2027-01-04T02:00:00+01:00`. */
export const dayOf = (time: string) => time.slice(0, 10)
export const timeOfDay = (time: string) => time.slice(11, 16)
export const monthOf = (day: string) => day.slice(0, 7)

export const plusDays = (day: string, count: number) => formatDay(parseDay(day) + count * DAY_MS)
export const plusMonths = (month: string, count: number) => {
  const [year, number] = month.split("-").map(Number)
  return monthOf(formatDay(Date.UTC(year, number - 1 + count)))
}
export const isMonth = (text: string | null): text is string => !!text && /^\d{4}-(0[1-9]|1[0-2])$/.test(text)
export const isDay = (text: string | null): text is string =>
  !!text &&
  /^\d{4}-\d\d-\d\d$/.test(text) &&
  Number.isFinite(parseDay(text)) &&
  formatDay(parseDay(text)) === text

/** Return the weeks that overlap a month, each from Monday to Sunday. */
export function weeksOf(month: string): string[][] {
  const first = `${month}-01`
  const monday = plusDays(first, -((new Date(parseDay(first)).getUTCDay() + 6) % 7))
  const weeks: string[][] = []
  for (let day = monday; monthOf(day) <= month; day = plusDays(day, 7))
    weeks.push(Array.from({ length: 7 }, (_, place) => plusDays(day, place)))
  return weeks
}

const createFormatter = (options: Intl.DateTimeFormatOptions) => {
  const format = new Intl.DateTimeFormat("en-GB", { ...options, timeZone: "UTC" })
  return (day: string) => format.format(parseDay(day))
}
const weekday = createFormatter({ weekday: "short" })
const dayWithoutYear = createFormatter({ weekday: "short", day: "numeric", month: "short" })
/** Format a date as "Thu 24 Dec 2026". */
export const dayWithYear = (day: string) => `${dayWithoutYear(day)} ${day.slice(0, 4)}`
const YEAR_AWAY_MS = 300 * DAY_MS
/** Format a date as "Thu 24 Dec", adding the year if the date is far enough away to be ambiguous. */
export const shortDay = (day: string) =>
  Math.abs(parseDay(day) - Date.now()) > YEAR_AWAY_MS ? dayWithYear(day) : dayWithoutYear(day)
/** Format a date as "Thursday 24 December". */
export const longDay = createFormatter({ weekday: "long", day: "numeric", month: "long" })
const longMonth = createFormatter({ month: "long", year: "numeric" })
/** Format a month as "December 2026". */
export const monthTitle = (month: string) => longMonth(`${month}-01`)

/** Format a local time as "Thu 24 Dec 02:00". */
const shortTime = (time: string) => `${shortDay(dayOf(time))} ${timeOfDay(time)}`

/** Return the local time in a zone, such as `2027-01-04T02:00`. Use UTC if the browser does not know the zone. */
export function localTime(timestamp: number, zone: string): string {
  let format: Intl.DateTimeFormat
  const options = { dateStyle: "short", timeStyle: "short", hourCycle: "h23" } as const
  try {
    format = new Intl.DateTimeFormat("sv-SE", { ...options, timeZone: zone })
  } catch {
    format = new Intl.DateTimeFormat("sv-SE", { ...options, timeZone: "UTC" })
  }
  return format.format(timestamp).replace(" ", "T")
}

/** Format a timestamp in the reader's time zone, as "Thu 24 Dec 02:00". */
export const readerTime = (time: string, reader = browserTimeZone()) =>
  shortTime(localTime(Date.parse(time), reader))

/**
 * Format a timestamp in a schedule's time zone, as "03:00 Europe/Berlin", with the weekday if that differs from the
 * reader's. Return "" if the reader's clock shows the same time.
 */
export function scheduleTime(time: string, zone: string, reader = browserTimeZone()): string {
  const [there, here] = [zone, reader].map((each) => localTime(Date.parse(time), each))
  if (there === here) return ""
  const day = dayOf(there) === dayOf(here) ? "" : `${weekday(dayOf(there))} `
  return `${day}${timeOfDay(there)} ${zone}`
}

/** Format the remaining time, such as "in 3 h 20 m". */
export const formatTimeUntil = (time: string, now: number) =>
  Date.parse(time) > now ? `in ${duration(Date.parse(time) - now)}` : "now"
