/** What the node tells of a person, page by page. Asked once and not at each change: the audit log has each question. */

import { useEffect, useState } from "react"
import { post, type Problem } from "../../api"

/** It goes on by itself until a page is the last, or those since `goOn` are enough. For one subject: give its user a key. */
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
