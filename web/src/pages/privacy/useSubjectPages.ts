/**
 * Loads paginated results about a data subject.
 *
 * They are not reloaded when the cluster state changes, because every request is recorded in the audit log.
 */

import { useEffect, useState } from "react"
import { post, type Problem } from "../../api"

/**
 * Load pages until there are no more, or until `isEnough` accepts those loaded since the last `goOn`.
 *
 * Changes to `subject` are not detected, so give the calling component a `key` that changes with it.
 */
export function useSubjectPages<T extends { cursor: string | null }>(
  route: string,
  subject: string,
  isEnough: (pages: T[]) => boolean,
) {
  const [pages, setPages] = useState<T[]>([])
  const [problem, setProblem] = useState<Problem>()
  const [isBusy, setBusy] = useState(true)
  useEffect(() => {
    if (!isBusy) return
    const stop = new AbortController()
    const load = async () => {
      const more: T[] = []
      do {
        const cursor = (more.at(-1) ?? pages.at(-1))?.cursor
        more.push(await post<T>(`/v1/data/${route}`, { subject, cursor }, { signal: stop.signal }))
        setPages([...pages, ...more])
      } while (more.at(-1)!.cursor && !isEnough(more))
    }
    setProblem(undefined)
    load()
      .catch((error: Problem) => stop.signal.aborted || setProblem(error))
      .then(() => stop.signal.aborted || setBusy(false))
    return () => stop.abort()
  }, [isBusy])
  const isWhole = pages.at(-1)?.cursor === null
  return { pages, problem, isBusy, isWhole, goOn: () => setBusy(true), stop: () => setBusy(false) }
}
