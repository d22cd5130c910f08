/** A Gantt chart that shows when each step was queued, running and waiting. */

import { useVirtualizer } from "@tanstack/react-virtual"
import { useEffect, useMemo, useRef } from "react"
import { duration } from "../../format"
import type { Handler } from "../../graph/handlers"
import { isAtBreakpoint, keyOf, type Span, type StepStates } from "./replay"
import { type LoopBodies, placeName } from "./time-travel/navigation"
import { LongName } from "../../components/LongName"

const ROW_HEIGHT = 24
const TICKS = 5
const KINDS = { queue: "queued", run: "ran", wait: "waited", retry: "retry delay" }

interface TimelineProps {
  states: StepStates
  handlers: Map<string, Handler>
  bodies: LoopBodies
  now: number
  isLive: boolean
  chosen: string | undefined
  /** The number of the selected call, in a code workflow. Only its row is then marked. */
  call?: number
  /** The function of a code workflow. It gets no row, and calls that start together are sorted by number. */
  functionStep?: string
  critical: ReadonlySet<string>
  onChoose: (step: string, path: number[]) => void
}

export function Timeline({
  states,
  handlers,
  bodies,
  now,
  isLive,
  chosen,
  call,
  functionStep,
  critical,
  onChoose,
}: TimelineProps) {
  const scroller = useRef<HTMLDivElement>(null)
  const rows = useMemo(
    () =>
      [...states.values()]
        .filter(({ id, spans }) => spans.length && id !== functionStep)
        .sort(
          (a, b) =>
            a.spans[0].from - b.spans[0].from || (functionStep ? a.path[0] - b.path[0] : a.seq - b.seq),
        ),
    [states, functionStep],
  )
  const virtual = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 20,
  })
  const callRow =
    call === undefined ? -1 : rows.findIndex(({ id, path }) => id === chosen && path[0] === call)
  useEffect(() => {
    if (callRow >= 0) virtual.scrollToIndex(callRow)
  }, [callRow, virtual])
  if (!rows.length) return <p className="hint">No steps have started yet.</p>
  const startTime = rows[0].spans[0].from
  const lastEnd = rows.reduce(
    (end, { spans }) => Math.max(end, spans.at(-1)!.to ?? spans.at(-1)!.from),
    startTime,
  )
  const end = Math.max(isLive ? now : 0, lastEnd, startTime + 1)
  const spanStyle = (span: Span) => {
    const from = ((span.from - startTime) / (end - startTime)) * 100
    const to = (((span.to ?? end) - startTime) / (end - startTime)) * 100
    return { left: `${from}%`, width: `max(2px, ${to - from}%)` }
  }
  const describeSpan = (span: Span) =>
    `${isAtBreakpoint(span.text) ? "paused" : KINDS[span.kind]} ${duration((span.to ?? end) - span.from)}${span.text && `: ${span.text}`}${span.failed ? ", failed" : ""}`
  return (
    <div className="timeline">
      <div className="axis" aria-hidden="true">
        <span />
        <span className="ticks">
          {Array.from({ length: TICKS }, (_, tick) => (
            <i key={tick} style={{ left: `${(tick * 100) / TICKS}%` }}>
              {duration(((end - startTime) * tick) / TICKS)}
            </i>
          ))}
        </span>
      </div>
      <div className="lines" ref={scroller} tabIndex={0} role="list" aria-label="Step timeline">
        <div className="extent" role="presentation" style={{ height: virtual.getTotalSize() }}>
          {virtual.getVirtualItems().map(({ index, start }) => {
            const state = rows[index]
            const key = keyOf(state.id, state.path)
            const handler = handlers.get(state.id)
            const isNewPhase = handler?.phase !== handlers.get(rows[index - 1]?.id)?.phase
            const classes = [
              "line",
              (call === undefined ? chosen === state.id : index === callRow) && "chosen",
              critical.has(state.id) && "critical",
              isNewPhase && "new-phase",
            ]
            const name = placeName(bodies, handler, state.id, state.path)
            return (
              <div
                key={key}
                role="listitem"
                className={classes.filter(Boolean).join(" ")}
                style={{ transform: `translateY(${start}px)` }}
              >
                <button
                  className="link"
                  onClick={() => onChoose(state.id, state.path)}
                  title={key}
                  aria-label={handler ? `${name} ${handler.phase}` : name}
                >
                  <LongName name={name} />
                  {handler && <small> {handler.phase}</small>}
                </button>
                <span className="track">
                  {state.spans.map((span, number) => (
                    <i
                      key={number}
                      className={`span ${isAtBreakpoint(span.text) ? "held" : span.kind} ${span.failed ? "failed" : ""}`}
                      style={spanStyle(span)}
                      title={describeSpan(span)}
                    >
                      <span className="unseen">{describeSpan(span)}</span>
                    </i>
                  ))}
                </span>
              </div>
            )
          })}
        </div>
      </div>
      <div className="legend">
        <span>
          <i className="span queue" /> queued
        </span>
        <span>
          <i className="span run" /> running
        </span>
        <span>
          <i className="span wait" /> waiting
        </span>
        <span>
          <i className="span run failed" /> failed attempt
        </span>
        {rows.some(({ spans }) => spans.some(({ text }) => isAtBreakpoint(text))) && (
          <span>
            <i className="span held" /> paused at a breakpoint
          </span>
        )}
        {critical.size > 0 && (
          <span>
            <i className="critical" /> critical path
          </span>
        )}
      </div>
    </div>
  )
}
