/** The Calendars page: the closed days of each calendar, the last date it covers, and the schedules that use it. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useEffect, useState } from "react"
import { apiPath, type Problem, send } from "../../../api"
import { count, pluralize } from "../../../format"
import { useNow, useQuery } from "../../../live"
import { Dialog, Empty, Fact, Collapsible, ProblemNote } from "../../../components/basics"
import { browserTimeZone } from "../../../components/timeZones"
import { ConfirmDialog } from "../../../components/Confirmation"
import { Form } from "../../../components/Form"
import { useRows } from "../../../components/pagination"
import { TextArea } from "../../../components/fields/TextArea"
import { go, href } from "../../../route"
import { IfPermitted } from "../../../session"
import { dayWithYear, dayOf, plusDays, localTime } from "../schedules/dates"
import { type Closure, parseClosures, upcomingClosures, formatClosure } from "./closures"

interface Calendar {
  name: string
  definition: { open?: string[]; closed?: Closure[]; until?: string }
  revision: number
  schedules: string[]
}

const WEEKDAYS = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"]
/** Warn this many days before a calendar ends, so that there is time to add the next holidays. */
const EXPIRY_WARNING_DAYS = 60
const CLOSURES_SHOWN = 5
const NAME_PATTERN = "[A-Za-z0-9._~\\-]{1,100}"
const NAME = new RegExp(`^${NAME_PATTERN}$`)

const weekdayLabel = (day: string) => day[0] + day.slice(1).toLowerCase()
/** Return the weekdays on which the calendar is open, with names such as `Monday` normalized to `MON`. */
const openWeekdays = ({ definition }: Calendar) =>
  definition.open?.map((day) => day.trim().slice(0, 3).toUpperCase()) ?? WEEKDAYS

/** Shows one closure, such as "Fri 1 Jan 2027 New Year". */
function ClosureItem({ closed: { on, from, to, why } }: { closed: Closure }) {
  const formatBoundary = (time: string) => `${dayWithYear(dayOf(time))} ${time.slice(11, 16)}`.trim()
  return (
    <li>
      <span className="figure">
        {on ? formatBoundary(on) : `${formatBoundary(from!)} to ${formatBoundary(to!)}`}
      </span>{" "}
      {why && <em>{why}</em>}
    </li>
  )
}

interface Row extends Calendar {
  id: string
}

const CALENDARS = (response: Record<string, unknown>) =>
  (response.items as Calendar[]).map((one): Row => ({ ...one, id: one.name }))

export default function CalendarsPage({ id }: { id?: string }) {
  return id ? <SingleCalendar id={id} /> : <AllCalendars />
}

function SingleCalendar({ id }: { id: string }) {
  const { data, error } = useQuery<Calendar>(apiPath("calendars", id))
  const isMissing = error?.status === 404
  const shown = isMissing ? [] : data && [data]
  return <Calendars id={id} shown={shown} error={isMissing ? undefined : error} />
}

function AllCalendars() {
  const { rows, isLoading, error, onView } = useRows("/v1/calendars", CALENDARS)
  // load every page: calendars are large, so a page may have only a few
  useEffect(() => onView(0, Infinity), [onView, rows])
  return <Calendars shown={rows.length || (!isLoading && !error) ? rows : undefined} error={error} />
}

interface CalendarsProps {
  id?: string
  shown: Calendar[] | undefined
  error: Problem | undefined
}

function Calendars({ id, shown, error }: CalendarsProps) {
  const [edited, setEdited] = useState<Calendar | "new">()
  const [deleting, setDeleting] = useState<string>()
  return (
    <div className="page">
      <header className="top">
        <div>
          <a className="crumb" href={href(["triggers"])}>
            Triggers
          </a>
          {id && (
            <a className="crumb" href={href(["calendars"])}>
              Calendars
            </a>
          )}
          <h1>{id ?? "Calendars"}</h1>
        </div>
        <IfPermitted may="workflows:write">
          <button className="primary" onClick={() => setEdited("new")}>
            <Plus size={14} aria-hidden="true" /> Create calendar
          </button>
        </IfPermitted>
      </header>
      <ProblemNote problem={error} />
      {!!shown?.length && (
        <p className="hint">Each schedule reads these dates and times in its own time zone.</p>
      )}
      {shown && !shown.length && (
        <Empty title={id ? `Calendar ${id} not found` : "No calendars yet"}>
          <p>A calendar lists the days on which schedules do not run, such as weekends and holidays.</p>
          <IfPermitted may="workflows:write">
            <button onClick={() => setEdited("new")}>Create calendar</button>
          </IfPermitted>
        </Empty>
      )}
      <div className="cards">
        {shown?.map((calendar) => (
          <CalendarCard
            key={calendar.name}
            calendar={calendar}
            isOne={!!id}
            onEdit={() => setEdited(calendar)}
            onDelete={() => setDeleting(calendar.name)}
          />
        ))}
      </div>
      {edited && (
        <EditDialog known={edited === "new" ? undefined : edited} onClose={() => setEdited(undefined)} />
      )}
      {deleting && (
        <ConfirmDialog
          title={`Delete ${deleting}`}
          button="Delete"
          work={() => send("DELETE", apiPath("calendars", deleting)).then(() => "Calendar deleted")}
          onDone={() => {
            setDeleting(undefined)
            go(["calendars"])
          }}
          onClose={() => setDeleting(undefined)}
        >
          <p>This cannot be undone. You can delete a calendar only if no schedule uses it.</p>
        </ConfirmDialog>
      )}
    </div>
  )
}

interface CardProps {
  calendar: Calendar
  isOne: boolean
  onEdit: () => void
  onDelete: () => void
}

function CalendarCard({ calendar, isOne, onEdit, onDelete }: CardProps) {
  const { name, definition, schedules } = calendar
  const { closed = [], until } = definition
  const open = openWeekdays(calendar)
  const today = dayOf(localTime(useNow(60_000), browserTimeZone()))
  const upcoming = upcomingClosures(closed, today)
  const isEnding = !!until && until < plusDays(today, EXPIRY_WARNING_DAYS)
  return (
    <article className={`card calendar ${isOne ? "one" : ""}`}>
      <header>
        <h2>
          <a href={href(["calendars", name])}>{name}</a>
        </h2>
        <IfPermitted may="workflows:write">
          <div className="line">
            <button className="quiet" aria-label={`Delete ${name}`} onClick={onDelete}>
              <Trash2 size={14} aria-hidden="true" />
            </button>
            <button aria-label={`Edit ${name}`} onClick={onEdit}>
              <Pencil size={13} aria-hidden="true" /> Edit
            </button>
          </div>
        </IfPermitted>
      </header>
      <dl className="facts">
        <Fact name="Open">{open.length === 7 ? "Every day" : open.map(weekdayLabel).join(", ")}</Fact>
        <Fact name="Valid until">
          <span className={isEnding ? "wait" : ""}>{until ? dayWithYear(until) : "–"}</span>
        </Fact>
      </dl>
      {isEnding && (
        <p className="wait">This calendar expires soon. After that date, schedules also run on holidays.</p>
      )}
      {upcoming.length > 0 && (
        <>
          <h3>Upcoming closed days</h3>
          <ul>
            {upcoming.slice(0, isOne ? Infinity : CLOSURES_SHOWN).map((one, place) => (
              <ClosureItem key={place} closed={one} />
            ))}
          </ul>
          {!isOne && upcoming.length > CLOSURES_SHOWN && (
            <a href={href(["calendars", name])}>{count(upcoming.length - CLOSURES_SHOWN)} more</a>
          )}
        </>
      )}
      {isOne && closed.length > upcoming.length && (
        <Collapsible title={pluralize(closed.length - upcoming.length, "past closure")}>
          <ul>
            {closed
              .filter((one) => !upcoming.includes(one))
              .map((one, place) => (
                <ClosureItem key={place} closed={one} />
              ))}
          </ul>
        </Collapsible>
      )}
      <footer className="line">
        {schedules.length ? (
          <>
            <span className="hint">Used by</span>
            {schedules.map((one) => (
              <a key={one} href={href(["triggers", one])}>
                {one}
              </a>
            ))}
          </>
        ) : (
          <span className="hint">Not used by any schedule.</span>
        )}
      </footer>
    </article>
  )
}

function EditDialog({ known, onClose }: { known: Calendar | undefined; onClose: () => void }) {
  const { closed = [], until: last = "" } = known?.definition ?? {}
  const [name, setName] = useState(known?.name ?? "")
  const [open, setOpen] = useState<string[]>(known ? openWeekdays(known) : WEEKDAYS.slice(0, 5))
  const [text, setText] = useState(() => closed.map(formatClosure).join("\n"))
  const [until, setUntil] = useState(last)
  const { data: latest } = useQuery<Calendar>(NAME.test(name) ? apiPath("calendars", name) : null)
  const expectedRevision = latest?.revision ?? known?.revision ?? 0
  const isNewer = !!latest && expectedRevision !== known?.revision
  const save = async () => {
    const body = { open, closed: parseClosures(text), ...(until ? { until } : {}) }
    const path = `${apiPath("calendars", name)}?if_revision=${expectedRevision}`
    await send<Calendar>("PUT", path, body).catch((problem: Problem) => {
      const [, place] = /closed\[(\d+)\]/.exec(problem.message) ?? []
      if (place) problem.message = `Line ${Number(place) + 1}: ${problem.message.replace(/^\S+: /, "")}`
      throw problem
    })
    return "Calendar saved"
  }
  return (
    <Dialog title={known ? `Edit calendar ${known.name}` : "Create calendar"} onClose={onClose}>
      <Form work={save} onDone={onClose}>
        {!known && (
          <div className="field">
            <label htmlFor="calendar">Name</label>
            <input
              id="calendar"
              required
              pattern={NAME_PATTERN}
              title="Use letters, digits, periods, underscores, hyphens and tildes"
              value={name}
              onChange={({ target }) => setName(target.value)}
            />
          </div>
        )}
        {isNewer && (
          <p className="note wait" role="status">
            {known
              ? "Someone changed this calendar while you were editing it"
              : "A calendar with this name already exists"}
            . Saving replaces it.
          </p>
        )}
        <div className="field" role="group" aria-label="Open on">
          <span className="strong">Open on</span>
          <div className="line">
            {WEEKDAYS.map((day) => (
              <label key={day}>
                <input
                  type="checkbox"
                  checked={open.includes(day)}
                  onChange={({ target }) =>
                    setOpen(WEEKDAYS.filter((one) => (one === day ? target.checked : open.includes(one))))
                  }
                />{" "}
                {weekdayLabel(day)}
              </label>
            ))}
          </div>
        </div>
        <TextArea
          label="Closed days"
          text={text}
          onText={setText}
          rows={6}
          isCode
          hint="One date or period per line, with an optional reason. For example: 2027-12-24 Christmas Eve, or 2027-12-20T18:00 to 2027-12-27T06:00 Release freeze"
        />
        <div className="field">
          <label htmlFor="until">Valid until</label>
          <input id="until" type="date" value={until} onChange={({ target }) => setUntil(target.value)} />
        </div>
        <footer>
          <button className="primary">{known ? "Save" : "Create"}</button>
        </footer>
      </Form>
    </Dialog>
  )
}
