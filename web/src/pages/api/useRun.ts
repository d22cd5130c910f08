/** The request that was sent last, and what has come of it. */

import { useEffect, useRef, useState } from "react"
import { newKey, type Problem } from "../../api"
import { useVisible } from "../../live"
import { useReader } from "../../masks/Showing"
import { type Answer, answerIn, askOnce, follow, type Follower, type Request } from "./requests"

export interface Message {
  /** From 1. */
  number: number
  at: number
  characters: number
  answer: Answer
}

export interface Run {
  id: number
  request: Request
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
const DRAW_MS = 100

export const isUnderWay = (run: Run | undefined) => !!run && run.state !== "stopped" && run.state !== "done"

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
  answer: answerIn(text),
})

/** Whether it is open what a mutation has done. */
const isInDoubt = ({ errors = [] }: Answer) =>
  errors.some(({ extensions }) => extensions?.code === "outcome_unknown")

export function useRun() {
  const reader = useReader()
  const isVisible = useVisible()
  const [run, setRun] = useState<Run>()
  const present = useRef({ id: 0, stop: new AbortController(), place: "", count: 0, isChanging: false })
  /** The same mutation after no answer has the same key; after an answer it is meant to happen once more. */
  const unanswered = useRef<{ text: string; key: string }>(undefined)

  const change = (id: number, changes: (run: Run) => Partial<Run>) =>
    setRun((run) => (run?.id === id ? { ...run, ...changes(run) } : run))

  async function once(request: Request, mine: typeof present.current) {
    const { signal } = mine.stop
    const text = JSON.stringify(request.body)
    if (mine.isChanging && unanswered.current?.text !== text) unanswered.current = { text, key: newKey() }
    try {
      const key = mine.isChanging ? unanswered.current?.key : undefined
      const answered = await askOnce(request, { signal, reason: reader.reason }, key)
      const message = messageOf(answered, 1)
      if (mine.isChanging && !isInDoubt(message.answer)) unanswered.current = undefined
      void reader.note(answered)
      change(mine.id, () => ({ state: "done", messages: [message] }))
    } catch (error) {
      if (!signal.aborted) change(mine.id, () => ({ state: "done", problem: error as Problem }))
    }
    mine.isChanging = false
  }

  function start(request: Request) {
    if (present.current.isChanging) return // its answer would be lost, and a second click is no second order
    present.current.stop.abort()
    const [id, isChanging] = [present.current.id + 1, request.kind === "mutation"]
    present.current = { id, stop: new AbortController(), place: "", count: 0, isChanging }
    setRun({ id, request, reason: reader.reason, began: Date.now(), state: "asking", messages: [] })
    if (request.kind !== "subscription") void once(request, present.current)
  }

  function stop() {
    present.current.stop.abort()
    change(present.current.id, (run) => (isUnderWay(run) ? { state: "stopped" } : {}))
  }

  // A page that nobody looks at holds no connection: it goes on from its place when somebody does.
  const isFollowing = run?.request.kind === "subscription" && isUnderWay(run) && isVisible
  useEffect(() => {
    if (!isFollowing) return
    const mine = present.current
    const leave = new AbortController()
    let come: Message[] = []
    const draw = () => {
      const newest = come
      come = []
      if (newest.length) change(run.id, ({ messages }) => ({ messages: bounded([...newest, ...messages]) }))
    }
    const follower: Follower = {
      place: mine.place,
      onMessage(text) {
        if (!come.length) setTimeout(draw, DRAW_MS)
        come = bounded([messageOf(text, ++mine.count), ...come])
        void reader.note(text)
      },
      onLine: (isUp) => change(run.id, (run) => (isUnderWay(run) ? { state: isUp ? "live" : "broken" } : {})),
    }
    const end = (problem?: Problem) => {
      draw()
      if (!leave.signal.aborted) change(run.id, () => ({ state: "done", problem }))
    }
    follow(run.request, follower, { signal: leave.signal, reason: run.reason }).then(() => end(), end)
    return () => {
      leave.abort()
      mine.place = follower.place
    }
  }, [run?.id, isFollowing])

  // *Show* and *Hide*: what only reads is asked again. A mutation is not, and what it has opened goes.
  useEffect(() => {
    if (!run || run.reason === reader.reason) return
    if (run.request.kind !== "mutation") start(run.request)
    else if (run.reason !== undefined) setRun(undefined)
  }, [reader.reason])

  useEffect(() => () => void (present.current.isChanging || present.current.stop.abort()), [])

  return { run, start, stop }
}
