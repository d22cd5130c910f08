/** The filters that select the executions to analyze. The URL stores them under the API's parameter names. */

export type AnalyticsScope = Partial<Record<"workflow" | "version" | "last" | "since" | "until", string>>

export function scopeOf(query: URLSearchParams): AnalyticsScope {
  const [workflow, version, last, since, until] = ["workflow", "version", "last", "since", "until"].map(
    (name) => query.get(name) || undefined,
  )
  return { workflow, version, last: since ? undefined : last, since, until }
}

export const isImportedLog = (workflow: string | undefined) => !!workflow?.startsWith("log/")

export const NO_PERIOD = { last: undefined, since: undefined, until: undefined }

export const hasPeriod = ({ last, since, until }: AnalyticsScope) => !!(last || since || until)

/** Shorten a relative period for anomaly detection, which covers at most 31 days. */
export const limitToMonth = (scope: AnalyticsScope): AnalyticsScope =>
  Number(scope.last?.match(/^(\d+)d$/)?.[1]) > 31 ? { ...scope, last: "30d" } : scope

/**
 * Convert a time from the URL to a `datetime-local` value in UTC, or to "" if it is invalid.
 *
 * A time without an offset is read as UTC.
 */
export function toDateTimeInput(time: string | undefined): string {
  const at = Date.parse(time && /T[\d:.]+$/.test(time) ? `${time}Z` : (time ?? ""))
  return Number.isNaN(at) ? "" : new Date(at).toISOString().slice(0, 16)
}

/** Return the previous and the current month, such as `2026-11,2026-12`. */
export function lastTwoMonths(now: Date): string {
  const month = (back: number) => new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - back))
  return [1, 0].map((back) => month(back).toISOString().slice(0, 7)).join()
}
