/** Every event of an execution so far, then each as it happens. */

import { useEffect, useRef, useState } from "react"
import { at, events as follow, type HistoryEvent } from "../../api"
import { fromJson } from "../../json"
import { useVisible } from "../../live"
import { mayOpen } from "../../masks/classes"
import { Reader } from "../../masks/reader"

const PAGE = 10_000
const EVENTS_MAX = 100_000 // some 50 MB in the page; the beginning is what is kept
const GATHER_MS = 100
const AGAIN_MS = 1000

const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds))

interface Following {
  reader?: Reader
  signal: AbortSignal
  /** Undefined while nobody knows. One that has ended may live again, when somebody retries it. */
  isLive: () => boolean | undefined
  /** Gets all of them, and whether they came one by one. */
  onEvents: (events: HistoryEvent[], isNews: boolean) => void
}

/** Goes on until there are too many, or `signal` says so: the node may be away for a moment. */
export async function readHistory(
  id: string,
  { signal, isLive, onEvents, reader = new Reader() }: Following,
) {
  let shown: HistoryEvent[] = []
  let news: HistoryEvent[] = []
  const last = () => (news.at(-1) ?? shown.at(-1))?.seq ?? 0
  const show = () => {
    if (signal.aborted || !news.length) return
    shown = shown.concat(news)
    news = []
    onEvents(shown, true)
  }
  const load = async () => {
    show()
    for (let after: number | null = last(); after !== null && shown.length < EVENTS_MAX;) {
      const page: { events: HistoryEvent[]; next_after: number | null } = await reader.get(
        `${at("executions", id, "history")}?limit=${PAGE}&after=${after}`,
        signal,
      )
      onEvents((shown = shown.concat(page.events)), false)
      after = page.next_after
    }
  }
  const followOn = async () => {
    const path = `${at("executions", id, "events")}?after=${last()}`
    for await (const { event, data } of follow(path, signal)) {
      if (event === "problem") return
      if (!news.length) setTimeout(show, GATHER_MS)
      // A stream that opens values costs a record each time that it connects: this event is loaded instead.
      if ((await reader.note(data)).some(mayOpen) && reader.isOpen) return
      news.push(fromJson(data) as unknown as HistoryEvent)
    }
  }
  for (let isLoaded = false; !signal.aborted && shown.length < EVENTS_MAX;) {
    try {
      if (!isLoaded) await load()
      const mayGrow = isLive() ?? true
      isLoaded = !mayGrow // it may end while its stream is broken: then its last events are asked for
      if (mayGrow) await followOn()
    } catch {
      // the page itself says what is wrong with the execution
    }
    do await pause(AGAIN_MS)
    while (isLive() === undefined && !signal.aborted)
  }
}

export function useHistory(id: string, isLive: boolean | undefined, onNews: () => void, reader?: Reader) {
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
      onEvents: (all, isNews) => {
        setEvents(all)
        if (isNews) onNews()
      },
    })
    return () => stop.abort()
  }, [id, isVisible, onNews, reader])
  return { events, isWhole: events.length < EVENTS_MAX }
}
