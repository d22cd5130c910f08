/** The request that was sent last, and what has come of it. */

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
  /** From 1. */
  number: number
  at: number
  characters: number
  answer: GraphQLResponse
}

export interface Run {
  id: number
  request: GraphQLRequest
  /** For which marked values were opened; without one they are masks. */
  reason: string | undefined
  began: number
  state: "asking" | "live" | "broken" | "stopped" | "done"
  /** The newest first. */
  messages: Message[]
  problem?: Problem
}

export const MESSAGES_MAX = 200
export const CHARACTERS_MAX = 16_000_000
/** Messages may come faster than they can be drawn. */
const RENDER_INTERVAL_MS = 100

export const isRunning = (run: Run | undefined) => !!run && run.state !== "stopped" && run.state !== "done"

/** The oldest go. The newest stays, however big it is. */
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
  answer: parseResponse(text),
})

/** Whether it is open what a mutation has done. */
const isInDoubt = ({ errors = [] }: GraphQLResponse) =>
  errors.some(({ extensions }) => extensions?.code === "outcome_unknown")

export function useRun() {
  const reader = useReader()
  const isVisible = useVisible()
  const [run, setRun] = useState<Run>()
  const active = useRef({ id: 0, stop: new AbortController(), place: "", count: 0, isChanging: false })
  /** The same mutation after no answer has the same key; after an answer it is meant to happen once more. */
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
      if (thisRun.isChanging && !isInDoubt(message.answer)) pendingMutation.current = undefined
      void reader.note(responseText)
      change(thisRun.id, () => ({ state: "done", messages: [message] }))
    } catch (error) {
      if (!signal.aborted) change(thisRun.id, () => ({ state: "done", problem: error as Problem }))
    }
    thisRun.isChanging = false
  }

  function start(request: GraphQLRequest) {
    if (active.current.isChanging) return // its answer would be lost, and a second click is no second order
    active.current.stop.abort()
    const [id, isChanging] = [active.current.id + 1, request.kind === "mutation"]
    active.current = { id, stop: new AbortController(), place: "", count: 0, isChanging }
    setRun({ id, request, reason: reader.reason, began: Date.now(), state: "asking", messages: [] })
    if (request.kind !== "subscription") void sendOnce(request, active.current)
  }

  function stop() {
    active.current.stop.abort()
    change(active.current.id, (run) => (isRunning(run) ? { state: "stopped" } : {}))
  }

  // A page that nobody looks at holds no connection: it goes on from its place when somebody does.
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

  // *Show* and *Hide*: what only reads is asked again. A mutation is not, and what it has opened goes.
  useEffect(() => {
    if (!run || run.reason === reader.reason) return
    if (run.request.kind !== "mutation") start(run.request)
    else if (run.reason !== undefined) setRun(undefined)
  }, [reader.reason])

  useEffect(() => () => void (active.current.isChanging || active.current.stop.abort()), [])

  return { run, start, stop }
}
