/** Which executions are asked about. The address has it under the names that the API takes. */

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

/** For anomalies, which are of 31 days at most. */
export const limitToMonth = (scope: AnalyticsScope): AnalyticsScope =>
  Number(scope.last?.match(/^(\d+)d$/)?.[1]) > 31 ? { ...scope, last: "30d" } : scope

/** A time of the address as a field takes it: in UTC, which it is unless it says. Empty: it is none. */
export function toDateTimeInput(time: string | undefined): string {
  const at = Date.parse(time && /T[\d:.]+$/.test(time) ? `${time}Z` : (time ?? ""))
  return Number.isNaN(at) ? "" : new Date(at).toISOString().slice(0, 16)
}

/** The month before this one, and this one: `2026-11,2026-12`. */
export function lastTwoMonths(now: Date): string {
  const month = (back: number) => new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - back))
  return [1, 0].map((back) => month(back).toISOString().slice(0, 7)).join()
}
