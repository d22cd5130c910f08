/** Follows the values that an execution emits with `ctx.emit`. */

import { useEffect, useState } from "react"
import { apiFetch, apiPath, eventsOf, Problem } from "../../api"
import { Empty, ProblemNote } from "../../components/basics"
import { Masked } from "../../masks/Masked"
import { useReader } from "../../masks/RevealScope"
import { keyOf } from "./replay"

const VALUES_MAX = 500
const CHARS_MAX = 2000
const RETRY_MS = 1000

interface Source {
  execution_id: string
  step: string
  path: number[]
}

interface Line {
  number: number
  /** Missing for a gap. */
  source?: Source
  text: string
}

const idOf = (source?: Source) => source && `${source.execution_id} ${keyOf(source.step, source.path)}`

function useStream(id: string, isLive: boolean) {
  const reader = useReader()
  const [lines, setLines] = useState<Line[]>()
  const [error, setError] = useState<Problem>()
  useEffect(() => {
    const stop = new AbortController()
    let [offset, number, all] = ["", 0, [] as Line[]]
    /** Read one connection, and return whether the stream has ended. */
    const read = async () => {
      const path = `${apiPath("executions", id, "stream")}${offset && `?offset=${offset}`}`
      const response = await apiFetch(path, { signal: stop.signal, reason: reader.reason })
      let source: Source | undefined
      setError(undefined)
      setLines(all)
      for await (const { id, event, data } of eventsOf(response)) {
        if (event === "end") return true
        if (event === "source") source = JSON.parse(data)
        if (event === "reset") all = all.filter((line) => idOf(line.source) !== idOf(JSON.parse(data)))
        if (event === "gap") all = [...all, { number: number++, text: JSON.parse(data).message }]
        if (event === "message") {
          const text = data.length > CHARS_MAX ? `${data.slice(0, CHARS_MAX)}…` : data
          void reader.note(text)
          all = [...all.slice(1 - VALUES_MAX), { number: number++, source, text }]
        }
        offset = id || offset
        setLines(all)
      }
      return false
    }
    const follow = async () => {
      const hasEnded = await read().catch((problem) => {
        if (problem instanceof Problem) setError(problem)
        return problem instanceof Problem && !problem.isPassing
      })
      if (!hasEnded && !stop.signal.aborted) setTimeout(follow, RETRY_MS)
    }
    void follow()
    return () => stop.abort()
  }, [id, isLive, reader]) // A retry continues the stream of an execution that has failed.
  return { lines, error }
}

export default function Stream({ id, isLive }: { id: string; isLive: boolean }) {
  const { lines, error } = useStream(id, isLive)
  return (
    <>
      <ProblemNote problem={error} />
      {lines?.length === 0 && (
        <Empty title="No values">Values that the execution emits with ctx.emit appear here.</Empty>
      )}
      {lines && lines.length >= VALUES_MAX && <p className="hint">Only the latest values are shown.</p>}
      <ol className="stream" aria-label="Emitted values">
        {lines?.map(({ number, source, text }) => (
          <li key={number}>
            <span className="hint">{source ? keyOf(source.step, source.path) : "Gap"}</span>
            <span className={source ? "mono" : "wait"}>
              <Masked text={text} />
            </span>
          </li>
        ))}
      </ol>
    </>
  )
}
