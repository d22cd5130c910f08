/** Loads the rows of the list of executions. */

import { useCallback, useMemo } from "react"
import type { ExecutionSummary } from "../../api"
import { listOf, useRows } from "../../components/pagination"
import { ms } from "../../format"
import { useQuery } from "../../live"
import { useReader } from "../../masks/RevealScope"

const EXECUTIONS = listOf<ExecutionSummary>("executions")
const KEY_MATCHES_MAX = 500

/**
 * Return the executions that match the filter, which is a query string.
 *
 * Executions whose business key is the search text come first. An index finds them at once, however old they are, and
 * also if the key is stored as a digest.
 */
export function useExecutionRows(filter: string, age_s: number | undefined) {
  const by = useReader().get
  const scan = useRows(`/v1/executions${filter && `?${filter}`}`, EXECUTIONS, { age_s, by })
  const { text, ...others } = Object.fromEntries(new URLSearchParams(filter))
  const lookup = new URLSearchParams({ ...others, lookup: text, limit: `${KEY_MATCHES_MAX}` })
  const { data, error } = useQuery<{ executions: ExecutionSummary[] }>(
    text ? `/v1/executions?${lookup}` : null,
    { by },
  )
  const rows = useMemo(() => {
    const since = age_s ? Date.now() - age_s * 1000 : 0
    const byKey = data?.executions.filter(({ created_at }) => ms(created_at) >= since) ?? []
    const ids = new Set(byKey.map(({ id }) => id))
    return [...byKey, ...scan.rows.filter(({ id }) => !ids.has(id))]
  }, [data, scan.rows, age_s])
  const added = rows.length - scan.rows.length
  const onView = useCallback(
    (first: number, last: number) => scan.onView(Math.max(0, first - added), Math.max(0, last - added)),
    [scan.onView, added],
  )
  const isLoading = scan.isLoading || (!!text && !data && !error)
  return { rows, isLoading, hasMore: scan.hasMore, error: scan.error ?? error, onView }
}
