/** Previews the next scheduled times of a draft, plus later ones that have a note, such as a DST change. */

import { renderInlineCode } from "../../../components/basics"
import { TriggerTime } from "./TriggerTime"
import { problemsByField } from "./draft"
import type { ScheduledTime } from "./types"
import type { Preview } from "./usePreview"

const TIMES_SHOWN = 5

const emptyMessage = ({ problem }: Preview) =>
  !problem
    ? "This schedule has no upcoming runs."
    : problemsByField(problem).size
      ? "Fix the highlighted field to see the next runs."
      : renderInlineCode(problem.message)

export function NextTimes({ preview, isOld }: { preview: Preview | undefined; isOld: boolean }) {
  const times = preview?.times ?? []
  const later = times.slice(TIMES_SHOWN)
  const notable = later.filter(
    ({ note }, place) => note && later.findIndex((one) => one.note === note) === place,
  )
  const item = (due: ScheduledTime) => (
    <li key={due.time}>
      <TriggerTime time={due.time} zone={preview?.zone} />
      {[due.closed && `Skipped: ${due.closed}`, due.moved && `Moved ${due.moved}`, due.note]
        .filter(Boolean)
        .map((note) => (
          <small key={String(note)}>{note}</small>
        ))}
    </li>
  )
  return (
    <aside className={`next ${isOld ? "old" : ""}`} aria-label="Next runs" aria-live="polite">
      <h2>Next runs</h2>
      {times.length ? (
        <ol>{times.slice(0, TIMES_SHOWN).map(item)}</ol>
      ) : (
        <p className="hint">{isOld || !preview ? "Loading…" : emptyMessage(preview)}</p>
      )}
      {notable.length > 0 && (
        <>
          <h3>Later</h3>
          <ol>{notable.slice(0, TIMES_SHOWN).map(item)}</ol>
        </>
      )}
    </aside>
  )
}
