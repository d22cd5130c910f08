/** The slider that moves through an execution's events by mouse or keyboard, and lists each event's changes. */

import { ChevronLeft, ChevronRight } from "lucide-react"
import { type ReactNode, useEffect, useRef } from "react"
import type { HistoryEvent } from "../../../api"
import { formatTime as clock, words } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { isTyping } from "../../../components/keyboard"
import { keyOf } from "../replay"
import type { LineageQuery } from "./types"
import { isWithin, nearestStepEnd } from "./navigation"
import { describeValueChange, describeTimeTravelProblem } from "./descriptions"
import type { TimeTravelResult } from "./useStateAtEvent"

const CHANGES_MAX = 6 // More would not fit on one line.

interface SliderProps {
  events: HistoryEvent[]
  /** The selected event, or undefined for the present. */
  seq: number | undefined
  /** After a move by a whole step, `ended` is the new event, at which a step ended. */
  onMove: (seq: number | undefined, ended?: HistoryEvent) => void
  isLive: boolean
  timeTravel: TimeTravelResult
  onOrigin: (lineageQuery: LineageQuery) => void
  children: ReactNode
}

export function Slider({ events, seq, onMove, isLive, timeTravel, onOrigin, children }: SliderProps) {
  const last = Math.max(events.length, timeTravel.near?.events ?? 0, 1)
  const here = Math.min(seq ?? last, last)
  const event =
    events[here - 1] ?? (timeTravel.stateAtEvent?.at === here ? timeTravel.stateAtEvent.event : undefined)
  const range = useRef<HTMLInputElement>(null)
  const moveTo = (next: number, ended?: HistoryEvent) =>
    onMove(next >= last ? undefined : Math.max(next, 1), ended)
  const move = (direction: 1 | -1, isWholeStep: boolean) => {
    if (!events.length) return
    const ended = isWholeStep ? nearestStepEnd(events, here, direction) : undefined
    moveTo(isWholeStep ? (ended?.seq ?? (direction < 0 ? 1 : last)) : here + direction, ended)
  }
  useEffect(() => {
    const onKey = (pressed: KeyboardEvent) => {
      const direction = pressed.key === "ArrowLeft" ? -1 : pressed.key === "ArrowRight" ? 1 : 0
      if (!direction || pressed.defaultPrevented || pressed.ctrlKey || pressed.metaKey || pressed.altKey)
        return
      if (isTyping(pressed) && pressed.target !== range.current) return
      if (document.querySelector("dialog[open], [role=tab]:focus")) return
      pressed.preventDefault()
      move(direction, pressed.shiftKey)
    }
    addEventListener("keydown", onKey)
    return () => removeEventListener("keydown", onKey)
  })
  const eventLabel = event && `${words(event.type)} ${event.step ? keyOf(event.step, event.path) : ""}`
  const button = (direction: 1 | -1, name: string, Icon: typeof ChevronLeft) => (
    <button
      className="icon quiet"
      aria-label={name}
      title={`${name} (hold Shift to move by step)`}
      aria-keyshortcuts={direction < 0 ? "ArrowLeft" : "ArrowRight"}
      onClick={({ shiftKey }) => move(direction, shiftKey)}
    >
      <Icon size={16} />
    </button>
  )
  return (
    <div className="slider" role="group" aria-label="Time travel">
      <div className="rail">
        {button(-1, "Previous event", ChevronLeft)}
        <input
          ref={range}
          type="range"
          min={1}
          max={last}
          value={here}
          aria-label="State after event"
          aria-valuetext={event && `${here}: ${eventLabel}`}
          onChange={({ target }) => moveTo(Number(target.value))}
        />
        {button(1, "Next event", ChevronRight)}
      </div>
      <div className="actions">
        <button disabled={seq === undefined} onClick={() => onMove(undefined)}>
          {isLive ? "Back to live" : "Go to end"}
        </button>
        {children}
      </div>
      <div className="told">
        <output>
          {event && (
            <>
              {here}/{last} · {clock(event.time)} · <b>{eventLabel}</b>
            </>
          )}
        </output>
        <StatusLine timeTravel={timeTravel} seq={seq} onOrigin={onOrigin} />
      </div>
    </div>
  )
}

function StatusLine({ timeTravel, seq, onOrigin }: Pick<SliderProps, "timeTravel" | "seq" | "onOrigin">) {
  const { stateAtEvent, problem, isLoading } = timeTravel
  if (problem) {
    const text = describeTimeTravelProblem(problem, isLoading)
    return (
      <span role="status" title={text}>
        {!isLoading && problem.isPassing && (
          <button className="link" onClick={timeTravel.again}>
            Retry
          </button>
        )}{" "}
        {text}
      </span>
    )
  }
  if (timeTravel.isSlow) return <span role="status">Loading state…</span>
  if (seq === undefined)
    return (
      <span className="keys">
        <kbd>←</kbd> <kbd>→</kbd> move by event, <kbd>Shift</kbd> by step
      </span>
    )
  if (stateAtEvent?.at !== seq) return null
  const { id: execution, at, changed } = stateAtEvent
  return (
    <ul className="mono" aria-label="Changed by this event">
      {changed.slice(0, CHANGES_MAX).map((change) => (
        <li key={keyOf(change.name, change.path)}>
          {change.after === undefined ? (
            change.name
          ) : (
            <button
              className="link"
              title="Show lineage"
              onClick={() => onOrigin({ execution, expression: change.name, at, path: change.path })}
            >
              {change.name}
            </button>
          )}{" "}
          {!isWithin(stateAtEvent.path, change.path) && `in ${keyOf("", change.path)} `}
          <Masked text={describeValueChange(change)} />
        </li>
      ))}
      {(changed.length > CHANGES_MAX || stateAtEvent.changed_more) && <li>and more</li>}
    </ul>
  )
}
