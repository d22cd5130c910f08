/** Suggests values for the filters of the audit log, from its recent records. */

import { useMemo } from "react"
import { useQuery } from "../../live"
import { describeOperation } from "../../operationNames"
import type { AuditSearchResult } from "./search"

const CLOSEST_MAX = 3
const SIMILARITY_MIN = 0.4

export type Suggestions = Record<"who" | "action" | "target", string[]>

export function useSuggestions(tenant: string | null): Suggestions {
  const query = new URLSearchParams({ limit: "500", ...(tenant && { tenant }) })
  const { data } = useQuery<AuditSearchResult>(`/v1/audit?${query}`, { gap_ms: 30_000 })
  return useMemo(() => {
    const records = data?.records ?? []
    const distinct = (values: string[]) => [...new Set(values)].filter(Boolean).sort()
    return {
      who: distinct(records.map(({ who }) => who)),
      action: distinct(records.map(({ action }) => describeOperation(action))),
      target: distinct(records.map(({ target = "" }) => target)),
    }
  }, [data])
}

const letterPairs = (text: string) => new Set([...` ${text} `.matchAll(/(?=(..))/g)].map(([, pair]) => pair))

/** Return the values that resemble a text which none of them contains, such as a misspelt name. */
export function closestTo(text: string, values: string[]): string[] {
  const typed = text.toLowerCase()
  if (values.some((value) => value.toLowerCase().includes(typed))) return []
  const wanted = letterPairs(typed)
  const similarity = (value: string) => {
    const pairs = letterPairs(value.toLowerCase().replace(/[:()]/g, " "))
    return [...wanted].filter((pair) => pairs.has(pair)).length / wanted.size
  }
  return values
    .filter((value) => similarity(value) >= SIMILARITY_MIN)
    .sort((one, other) => similarity(other) - similarity(one))
    .slice(0, CLOSEST_MAX)
}
