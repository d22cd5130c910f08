/** The period, tenant and workflow of a cost report. The URL stores them under the API's parameter names. */

import { type UrlParameters, withQueryString } from "../analytics/queries"

export const costPath = (route: string, parameters?: UrlParameters) =>
  withQueryString(route ? `/v1/cost/${route}` : "/v1/cost", parameters)

export type Period = Partial<Record<"last" | "month" | "since" | "until", string>>
export type CostScope = Period & { tenant?: string; workflow?: string }

export const NO_PERIOD = { last: undefined, month: undefined, since: undefined, until: undefined }

export function scopeOf(query: URLSearchParams): CostScope {
  const names = [...Object.keys(NO_PERIOD), "tenant", "workflow"]
  return Object.fromEntries(names.map((name) => [name, query.get(name) || undefined]))
}

export const DAY_MS = 86_400_000

export const dayText = (time: number) => new Date(time).toISOString().slice(0, 10)

/** Return the days of a report that are within the retention period and not in the future. */
export function daysOf(report: Record<"since" | "until" | "kept_since" | "as_of", string>): string[] {
  const first = Math.max(Date.parse(report.since), Date.parse(report.kept_since))
  const last = Math.min(Date.parse(report.until), Date.parse(report.as_of))
  const length = Math.max(0, Math.floor((last - first) / DAY_MS) + 1)
  return Array.from({ length }, (_, place) => dayText(first + place * DAY_MS))
}
