/** How a part of a list that was asked for again takes its place. Pure. */

/** `marks` say which row each page began with, so that any part can be asked for again; `next` is the cursor after the
 * last row, null when there are no more. */
export interface LoadedRows<T extends { id: string }> {
  rows: T[]
  marks: { id: string; cursor: string }[]
  next: string | null
}

/** Fresh rows in the place of those that they renew. What follows the last of these stays; if none is known any more,
 * there may be a gap, and what follows is dropped. */
export function mergeRefetchedPage<T extends { id: string }>(
  loaded: LoadedRows<T>,
  start: number,
  fresh: T[],
  cursor: string | null,
): LoadedRows<T> {
  const ids = new Set(fresh.map(({ id }) => id))
  const before = loaded.rows.slice(0, start).filter(({ id }) => !ids.has(id))
  const last = loaded.rows.findLastIndex(({ id }, index) => index >= start && ids.has(id))
  if (cursor === null || last < 0) return { rows: [...before, ...fresh], marks: loaded.marks, next: cursor }
  return { ...loaded, rows: [...before, ...fresh, ...loaded.rows.slice(last + 1)] }
}
