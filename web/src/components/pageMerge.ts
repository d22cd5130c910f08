/** Merges a refetched page into the loaded rows of a list. */

/**
 * The loaded part of a list.
 *
 * `checkpoints` holds each page's first row and cursor, so that any page can be refetched. `next` is the cursor after the
 * last row, or null at the end.
 */
export interface LoadedRows<T extends { id: string }> {
  rows: T[]
  checkpoints: { id: string; cursor: string }[]
  next: string | null
}

/**
 * Replace the rows from `start` with a refetched page, retaining the rows after the overlap. Without an overlap
 * there may be a gap, so later rows are dropped.
 */
export function mergeRefetchedPage<T extends { id: string }>(
  loaded: LoadedRows<T>,
  start: number,
  fresh: T[],
  cursor: string | null,
): LoadedRows<T> {
  const ids = new Set(fresh.map(({ id }) => id))
  const before = loaded.rows.slice(0, start).filter(({ id }) => !ids.has(id))
  const last = loaded.rows.findLastIndex(({ id }, index) => index >= start && ids.has(id))
  if (cursor === null || last < 0)
    return { rows: [...before, ...fresh], checkpoints: loaded.checkpoints, next: cursor }
  return { ...loaded, rows: [...before, ...fresh, ...loaded.rows.slice(last + 1)] }
}
