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
  /** After a move by a whole step, `step` is the step that ended at the new event. */
  onMove: (seq: number | undefined, step?: string) => void
  isLive: boolean
  sight: TimeTravelResult
  onOrigin: (sought: LineageQuery) => void
  children: ReactNode
}

export function Slider({ events, seq, onMove, isLive, sight, onOrigin, children }: SliderProps) {
  const last = Math.max(events.length, sight.near?.events ?? 0, 1)
  const here = Math.min(seq ?? last, last)
  const event = events[here - 1] ?? (sight.moment?.at === here ? sight.moment.event : undefined)
  const range = useRef<HTMLInputElement>(null)
  const moveTo = (next: number, step?: string) => onMove(next >= last ? undefined : Math.max(next, 1), step)
  const move = (direction: 1 | -1, isWholeStep: boolean) => {
    if (!events.length) return
    const ended = isWholeStep ? nearestStepEnd(events, here, direction) : undefined
    moveTo(isWholeStep ? (ended?.seq ?? (direction < 0 ? 1 : last)) : here + direction, ended?.step)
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
      title={`${name}; with Shift, a whole step`}
      aria-keyshortcuts={direction < 0 ? "ArrowLeft" : "ArrowRight"}
      onClick={({ shiftKey }) => move(direction, shiftKey)}
    >
      <Icon size={16} />
    </button>
  )
  return (
    <div className="slider" role="group" aria-label="Moment">
      <div className="rail">
        {button(-1, "One event back", ChevronLeft)}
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
        {button(1, "One event on", ChevronRight)}
      </div>
      <div className="actions">
        <button disabled={seq === undefined} onClick={() => onMove(undefined)}>
          {isLive ? "Back to live" : "To the end"}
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
        <StatusLine sight={sight} seq={seq} onOrigin={onOrigin} />
      </div>
    </div>
  )
}

function StatusLine({ sight, seq, onOrigin }: Pick<SliderProps, "sight" | "seq" | "onOrigin">) {
  const { moment, problem, isAsking } = sight
  if (problem) {
    const text = describeTimeTravelProblem(problem, isAsking)
    return (
      <span role="status" title={text}>
        {!isAsking && problem.isPassing && (
          <button className="link" onClick={sight.again}>
            Try again
          </button>
        )}{" "}
        {text}
      </span>
    )
  }
  if (sight.isSlow) return <span role="status">Computing this moment…</span>
  if (seq === undefined)
    return (
      <span className="keys">
        <kbd>←</kbd> <kbd>→</kbd> one event, with <kbd>Shift</kbd> one step
      </span>
    )
  if (moment?.at !== seq) return null
  const { id: execution, at, changed } = moment
  return (
    <ul className="mono" aria-label="Changed by this event">
      {changed.slice(0, CHANGES_MAX).map((change) => (
        <li key={keyOf(change.name, change.path)}>
          {change.after === undefined ? (
            change.name
          ) : (
            <button
              className="link"
              title="Where it comes from"
              onClick={() => onOrigin({ execution, expression: change.name, at, path: change.path })}
            >
              {change.name}
            </button>
          )}{" "}
          {!isWithin(moment.path, change.path) && `in ${keyOf("", change.path)} `}
          <Masked text={describeValueChange(change)} />
        </li>
      ))}
      {(changed.length > CHANGES_MAX || moment.changed_more) && <li>and more</li>}
    </ul>
  )
}
