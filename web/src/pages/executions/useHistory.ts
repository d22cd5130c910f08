/** Loads an execution's history, and then follows it: by its event stream while it runs, and else by the change feed. */

import { useEffect, useRef, useState } from "react"
import { apiPath, events as follow, type HistoryEvent } from "../../api"
import { fromJson } from "../../json"
import { onChange, useVisible } from "../../live"
import { mayReveal } from "../../masks/dataClasses"
import { MaskedDataReader } from "../../masks/reader"

const PAGE = 10_000
const EVENTS_MAX = 100_000 // About 50 MB in memory. Later events are not loaded.
const BATCH_MS = 100
const RETRY_MS = 1000

const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds))

interface ReadHistoryOptions {
  reader?: MaskedDataReader
  signal: AbortSignal
  /** Returns undefined until the status is known. A finished execution can run again after a retry. */
  isLive: () => boolean | undefined
  /** Subscribes to the changes of the cluster, any of which may have added events to a finished execution. */
  onChange: (listener: () => void) => () => void
  /** Receives all events so far, and whether the latest ones came from the stream. */
  onEvents: (events: HistoryEvent[], isStreamed: boolean) => void
}

/**
 * Read events until there are `EVENTS_MAX` or `signal` aborts. Errors are retried, because the node may be briefly
 * unreachable.
 */
export async function readHistory(
  id: string,
  { signal, isLive, onChange, onEvents, reader = new MaskedDataReader() }: ReadHistoryOptions,
) {
  let shown: HistoryEvent[] = []
  let pending: HistoryEvent[] = []
  const last = () => (pending.at(-1) ?? shown.at(-1))?.seq ?? 0
  const show = () => {
    if (signal.aborted || !pending.length) return
    shown = shown.concat(pending)
    pending = []
    onEvents(shown, true)
  }
  const load = async () => {
    show()
    for (let after: number | null = last(); after !== null && shown.length < EVENTS_MAX;) {
      const page: { events: HistoryEvent[]; next_after: number | null } = await reader.get(
        `${apiPath("executions", id, "history")}?limit=${PAGE}&after=${after}`,
        signal,
      )
      if (page.events.length) onEvents((shown = shown.concat(page.events)), false)
      after = page.next_after
    }
  }
  const streamEvents = async () => {
    const path = `${apiPath("executions", id, "events")}?after=${last()}`
    for await (const { event, data } of follow(path, signal)) {
      if (event === "problem") return
      if (!pending.length) setTimeout(show, BATCH_MS)
      // A stream that reveals values is recorded on every connection, so this event is fetched from the history
      // instead.
      if ((await reader.note(data)).some(mayReveal) && reader.isOpen) return
      pending.push(fromJson(data) as unknown as HistoryEvent)
    }
  }
  let wake = () => {}
  const unsubscribe = onChange(() => wake())
  signal.addEventListener("abort", () => wake())
  while (!signal.aborted && shown.length < EVENTS_MAX) {
    const change = new Promise<void>((resolve) => (wake = resolve))
    try {
      // If it ends during the request, or while the stream is down, its last events must still be fetched.
      const mayGrow = isLive() ?? true
      await load()
      if (isLive() ?? true) await streamEvents()
      else if (!mayGrow) {
        await Promise.all([change, pause(RETRY_MS)])
        continue
      }
    } catch {
      // The page's own query displays the error.
    }
    do await pause(RETRY_MS)
    while (isLive() === undefined && !signal.aborted)
  }
  unsubscribe()
}

export function useHistory(
  id: string,
  isLive: boolean | undefined,
  onNewEvents: () => void,
  reader?: MaskedDataReader,
) {
  const [events, setEvents] = useState<HistoryEvent[]>([])
  const isVisible = useVisible()
  const live = useRef(isLive)
  live.current = isLive
  useEffect(() => {
    if (!isVisible) return
    const stop = new AbortController()
    void readHistory(id, {
      reader,
      signal: stop.signal,
      isLive: () => live.current,
      onChange,
      onEvents: (all, isStreamed) => {
        setEvents(all)
        if (isStreamed) onNewEvents()
      },
    })
    return () => stop.abort()
  }, [id, isVisible, onNewEvents, reader])
  return { events, isWhole: events.length < EVENTS_MAX }
}
