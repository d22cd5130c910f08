/** A month calendar of past and upcoming scheduled times and their outcomes. Weeks start on Monday. */

import { ChevronLeft, ChevronRight } from "lucide-react"
import { type KeyboardEvent, useEffect, useRef } from "react"
import { count } from "../../../format"
import { timeOfDay, longDay, monthOf, monthTitle, plusDays, plusMonths, shortDay, weeksOf } from "./dates"
import { formatOutcomeCounts } from "./outcomes"
import { countByOutcome, type EntriesByDay, type DayEntry, bestPerTime } from "./dailyOutcomes"
import { OUTCOME_LABELS } from "./types"

/** A day with more entries than this shows only counts. */
const LISTED_TIMES_MAX = 3
const NONE: DayEntry[] = []

interface MonthViewProps {
  month: string
  days: EntriesByDay
  /** The first day whose upcoming times are not fully loaded. */
  dense?: string
  today: string
  zone: string
  chosen: string | null
  onMonth: (month: string) => void
  onChoose: (day: string) => void
}

export function MonthView({ month, days, dense, today, zone, chosen, onMonth, onChoose }: MonthViewProps) {
  const weeks = weeksOf(month)
  const tabStopDay =
    chosen && monthOf(chosen) === month ? chosen : monthOf(today) === month ? today : `${month}-01`
  const body = useRef<HTMLTableSectionElement>(null)
  const pendingFocus = useRef<string>(undefined) // the day to focus after the keyboard moves to another month
  useEffect(() => {
    if (!pendingFocus.current) return
    body.current?.querySelector<HTMLElement>(`[data-day="${pendingFocus.current}"]`)?.focus()
    pendingFocus.current = undefined
  }, [month])
  const onKeyDown = (event: KeyboardEvent<HTMLElement>) => {
    const day = (event.target as HTMLElement).dataset.day
    if (!day || event.ctrlKey || event.metaKey || event.altKey) return
    const steps: Record<string, number> = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -7, ArrowDown: 7 }
    const week = weeks.find((days) => days.includes(day))!
    const jumpTargets: Record<string, string> = {
      Home: week[0],
      End: week[6],
      PageUp: `${plusMonths(month, -1)}-01`,
      PageDown: `${plusMonths(month, 1)}-01`,
    }
    const targetDay = event.key in steps ? plusDays(day, steps[event.key]) : jumpTargets[event.key]
    if (!targetDay) return
    event.preventDefault()
    const dayButton = body.current?.querySelector<HTMLElement>(`[data-day="${targetDay}"]`)
    if (dayButton) return dayButton.focus()
    pendingFocus.current = targetDay
    onMonth(monthOf(targetDay))
  }
  const isCut = !!dense && monthOf(dense) <= month
  const all = weeks.flat().flatMap((day) => (monthOf(day) === month ? (days.get(day) ?? NONE) : NONE))
  return (
    <section className="month" aria-label="Month">
      <header>
        <button
          className="icon quiet"
          aria-label="Previous month"
          onClick={() => onMonth(plusMonths(month, -1))}
        >
          <ChevronLeft size={16} />
        </button>
        <h2 aria-live="polite">{monthTitle(month)}</h2>
        <button className="icon quiet" aria-label="Next month" onClick={() => onMonth(plusMonths(month, 1))}>
          <ChevronRight size={16} />
        </button>
        {monthOf(today) !== month && <button onClick={() => onMonth(monthOf(today))}>Today</button>}
        <small className="sum">
          {formatOutcomeCounts(countByOutcome(all))}
          {isCut && " and more"}
        </small>
        <small>{zone}</small>
      </header>
      <table role="grid" aria-label={monthTitle(month)}>
        <thead>
          <tr>
            {weeks[0].map((day) => (
              <th key={day} scope="col" abbr={longDay(day).split(" ")[0]}>
                {shortDay(day).split(" ")[0]}
              </th>
            ))}
          </tr>
        </thead>
        <tbody ref={body} onKeyDown={onKeyDown}>
          {weeks.map((week) => (
            <tr key={week[0]}>
              {week.map((day) => {
                const entries = days.get(day) ?? NONE
                const isMore = !!dense && day >= dense
                const summary = [formatOutcomeCounts(countByOutcome(entries)), isMore && "more upcoming"]
                  .filter(Boolean)
                  .join(", ")
                return (
                  <td
                    key={day}
                    aria-selected={day === chosen}
                    className={monthOf(day) === month ? "" : "other"}
                  >
                    <button
                      data-day={day}
                      tabIndex={day === tabStopDay ? 0 : -1}
                      aria-current={day === today ? "date" : undefined}
                      onClick={() => onChoose(day)}
                    >
                      <span className="unseen">{`${longDay(day)}${summary && `: ${summary}`}`}</span>
                      <span className="day-cell" aria-hidden="true">
                        <b>{Number(day.slice(8))}</b>
                        <DaySummary entries={entries} />
                        {isMore && (
                          <span className="status is-due">
                            <i />…
                          </span>
                        )}
                      </span>
                    </button>
                  </td>
                )
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  )
}

/** Shows a day's scheduled times, or their counts by outcome if there are many. */
function DaySummary({ entries: all }: { entries: DayEntry[] }) {
  const entries = bestPerTime(all)
  const isFew = entries.length <= LISTED_TIMES_MAX && entries.every(({ count }) => count === 1)
  const parts = isFew
    ? entries.map(({ time, outcome }) => ({ outcome, text: timeOfDay(time) }))
    : countByOutcome(entries).map(([outcome, number]) => ({ outcome, text: count(number) }))
  return parts.map(({ outcome, text }, place) => (
    <span
      key={place}
      className={`status is-${outcome}`}
      title={isFew ? OUTCOME_LABELS[outcome] : `${text} ${OUTCOME_LABELS[outcome]}`}
    >
      <i aria-hidden="true" />
      <span>{text}</span>
    </span>
  ))
}
