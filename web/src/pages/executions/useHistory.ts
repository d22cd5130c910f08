/** Every event of an execution so far, then each as it happens. */

import { useEffect, useRef, useState } from "react"
import { apiPath, events as follow, type HistoryEvent } from "../../api"
import { fromJson } from "../../json"
import { useVisible } from "../../live"
import { mayReveal } from "../../masks/dataClasses"
import { MaskedDataReader } from "../../masks/reader"

const PAGE = 10_000
const EVENTS_MAX = 100_000 // some 50 MB in the page; the beginning is what is kept
const BATCH_MS = 100
const RETRY_MS = 1000

const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds))

interface ReadHistoryOptions {
  reader?: MaskedDataReader
  signal: AbortSignal
  /** Undefined while nobody knows. One that has ended may live again, when somebody retries it. */
  isLive: () => boolean | undefined
  /** Gets all of them, and whether they came one by one. */
  onEvents: (events: HistoryEvent[], isStreamed: boolean) => void
}

/** Goes on until there are too many, or `signal` says so: the node may be away for a moment. */
export async function readHistory(
  id: string,
  { signal, isLive, onEvents, reader = new MaskedDataReader() }: ReadHistoryOptions,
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
      onEvents((shown = shown.concat(page.events)), false)
      after = page.next_after
    }
  }
  const streamEvents = async () => {
    const path = `${apiPath("executions", id, "events")}?after=${last()}`
    for await (const { event, data } of follow(path, signal)) {
      if (event === "problem") return
      if (!pending.length) setTimeout(show, BATCH_MS)
      // A stream that opens values costs a record each time that it connects: this event is loaded instead.
      if ((await reader.note(data)).some(mayReveal) && reader.isOpen) return
      pending.push(fromJson(data) as unknown as HistoryEvent)
    }
  }
  for (let isLoaded = false; !signal.aborted && shown.length < EVENTS_MAX;) {
    try {
      if (!isLoaded) await load()
      const mayGrow = isLive() ?? true
      isLoaded = !mayGrow // it may end while its stream is broken: then its last events are asked for
      if (mayGrow) await streamEvents()
    } catch {
      // the page itself says what is wrong with the execution
    }
    do await pause(RETRY_MS)
    while (isLive() === undefined && !signal.aborted)
  }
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
      onEvents: (all, isStreamed) => {
        setEvents(all)
        if (isStreamed) onNewEvents()
      },
    })
    return () => stop.abort()
  }, [id, isVisible, onNewEvents, reader])
  return { events, isWhole: events.length < EVENTS_MAX }
}
