/** Tracks the most recent GraphQL request and its responses. */

import { useEffect, useRef, useState } from "react"
import { newIdempotencyKey, type Problem } from "../../api"
import { useVisible } from "../../live"
import { useReader } from "../../masks/RevealScope"
import {
  type GraphQLResponse,
  parseResponse,
  sendOperation,
  subscribe,
  type Subscriber,
  type GraphQLRequest,
} from "./requests"

export interface Message {
  /** The 1-based sequence number. */
  number: number
  at: number
  characters: number
  response: GraphQLResponse
}

export interface Run {
  id: number
  request: GraphQLRequest
  /** The reason given for revealing classified values. Without one, they are masked. */
  reason: string | undefined
  startedAt: number
  state: "asking" | "live" | "broken" | "stopped" | "done"
  /** Received messages, newest first. */
  messages: Message[]
  problem?: Problem
}

export const MESSAGES_MAX = 200
export const CHARACTERS_MAX = 16_000_000
/** Messages are batched for this long, because they can arrive faster than they can be rendered. */
const RENDER_INTERVAL_MS = 100

export const isRunning = (run: Run | undefined) => !!run && run.state !== "stopped" && run.state !== "done"

/** Drop the oldest messages that exceed the count or size limit. The newest is retained whatever its size. */
export function bounded(messages: Message[]): Message[] {
  let characters = 0
  return messages
    .slice(0, MESSAGES_MAX)
    .filter((message, place) => (characters += message.characters) <= CHARACTERS_MAX || place === 0)
}

const messageOf = (text: string, number: number): Message => ({
  number,
  at: Date.now(),
  characters: text.length,
  response: parseResponse(text),
})

/** Return whether the outcome of a mutation is unknown. */
const isInDoubt = ({ errors = [] }: GraphQLResponse) =>
  errors.some(({ extensions }) => extensions?.code === "outcome_unknown")

export function useRun() {
  const reader = useReader()
  const isVisible = useVisible()
  const [run, setRun] = useState<Run>()
  const active = useRef({ id: 0, stop: new AbortController(), place: "", count: 0, isChanging: false })
  /**
   * The last mutation whose outcome is unknown. Sending it again reuses its idempotency key.
   *
   * After a definite response, the same mutation gets a new key, because the user intends to repeat it.
   */
  const pendingMutation = useRef<{ text: string; key: string }>(undefined)

  const change = (id: number, changes: (run: Run) => Partial<Run>) =>
    setRun((run) => (run?.id === id ? { ...run, ...changes(run) } : run))

  async function sendOnce(request: GraphQLRequest, thisRun: typeof active.current) {
    const { signal } = thisRun.stop
    const text = JSON.stringify(request.body)
    if (thisRun.isChanging && pendingMutation.current?.text !== text)
      pendingMutation.current = { text, key: newIdempotencyKey() }
    try {
      const key = thisRun.isChanging ? pendingMutation.current?.key : undefined
      const responseText = await sendOperation(request, { signal, reason: reader.reason }, key)
      const message = messageOf(responseText, 1)
      if (thisRun.isChanging && !isInDoubt(message.response)) pendingMutation.current = undefined
      void reader.note(responseText)
      change(thisRun.id, () => ({ state: "done", messages: [message] }))
    } catch (error) {
      if (!signal.aborted) change(thisRun.id, () => ({ state: "done", problem: error as Problem }))
    }
    thisRun.isChanging = false
  }

  function start(request: GraphQLRequest) {
    // Ignore requests while a mutation runs: its response would be lost, and a double click must not repeat it.
    if (active.current.isChanging) return
    active.current.stop.abort()
    const [id, isChanging] = [active.current.id + 1, request.kind === "mutation"]
    active.current = { id, stop: new AbortController(), place: "", count: 0, isChanging }
    setRun({ id, request, reason: reader.reason, startedAt: Date.now(), state: "asking", messages: [] })
    if (request.kind !== "subscription") void sendOnce(request, active.current)
  }

  function stop() {
    active.current.stop.abort()
    change(active.current.id, (run) => (isRunning(run) ? { state: "stopped" } : {}))
  }

  // A hidden page closes its connection, and resumes from the last message when it becomes visible.
  const isSubscribed = run?.request.kind === "subscription" && isRunning(run) && isVisible
  useEffect(() => {
    if (!isSubscribed) return
    const thisRun = active.current
    const controller = new AbortController()
    let buffered: Message[] = []
    const flush = () => {
      const newest = buffered
      buffered = []
      if (newest.length) change(run.id, ({ messages }) => ({ messages: bounded([...newest, ...messages]) }))
    }
    const subscriber: Subscriber = {
      place: thisRun.place,
      onMessage(text) {
        if (!buffered.length) setTimeout(flush, RENDER_INTERVAL_MS)
        buffered = bounded([messageOf(text, ++thisRun.count), ...buffered])
        void reader.note(text)
      },
      onLine: (isUp) => change(run.id, (run) => (isRunning(run) ? { state: isUp ? "live" : "broken" } : {})),
    }
    const end = (problem?: Problem) => {
      flush()
      if (!controller.signal.aborted) change(run.id, () => ({ state: "done", problem }))
    }
    subscribe(run.request, subscriber, { signal: controller.signal, reason: run.reason }).then(
      () => end(),
      end,
    )
    return () => {
      controller.abort()
      thisRun.place = subscriber.place
    }
  }, [run?.id, isSubscribed])

  // When classified values are shown or hidden, repeat queries and subscriptions. A mutation is never repeated, and
  // its response is cleared if it revealed values.
  useEffect(() => {
    if (!run || run.reason === reader.reason) return
    if (run.request.kind !== "mutation") start(run.request)
    else if (run.reason !== undefined) setRun(undefined)
  }, [reader.reason])

  useEffect(() => () => void (active.current.isChanging || active.current.stop.abort()), [])

  return { run, start, stop }
}
