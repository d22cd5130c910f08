/** The searchable list of all audit records, newest first. */

import { useState } from "react"
import { count } from "../../format"
import { describeOperation, renamedOperationsWith } from "../../operationNames"
import { Empty, ExecutionId, ProblemNote } from "../../components/basics"
import { FilterField } from "../../components/fields/FilterField"
import { Count, Table } from "../../components/Table"
import { localTimeAt, timestampsOf, browserTimeZone } from "../../components/timeZones"
import { href, updateQueryParams, useRoute } from "../../route"
import { useSession } from "../../session"
import { type RecordRange, formatRanges, AuditTime } from "./components"
import { type AuditRecord, useAuditSearch } from "./search"
import { closestTo, type Suggestions, useSuggestions } from "./suggestions"

const FIELDS = { who: "Actor", action: "Action", target: "Target" }
const TIMES = { since: "Since", until: "Until" }
const NONE: AuditRecord[] = []
const idOf = ({ number }: AuditRecord) => `${number}`
const set = (name: string, value: string) => updateQueryParams({ [name]: value })

function filterOf(query: URLSearchParams): string {
  const filter = new URLSearchParams()
  for (const name of [...Object.keys(FIELDS), "tenant", "refused"]) {
    const value = query.get(name)
    if (value) filter.set(name, name === "action" ? [value, ...renamedOperationsWith(value)].join() : value)
  }
  for (const name of Object.keys(TIMES)) {
    const time = Date.parse(localTimeAt(query.get(name) ?? "", "UTC") + "Z")
    if (time > 0) filter.set(name, `${time / 1000}`)
  }
  if (Object.keys(FIELDS).some((name) => filter.has(name))) filter.set("partial", "1")
  return filter.toString()
}

export function Records({ gone }: { gone: RecordRange[] }) {
  const { query } = useRoute()
  const { everywhere } = useSession().who
  const filter = filterOf(query)
  const { found, isSearching, error, onView } = useAuditSearch(filter)
  const records = found?.records ?? NONE
  const suggestions = useSuggestions(query.get("tenant"))
  return (
    <>
      <div className="filters">
        {Object.entries({ ...FIELDS, ...(everywhere && { tenant: "Tenant" }) }).map(([name, hint]) => (
          <FilterField
            key={name}
            name={name}
            value={query.get(name)}
            hint={hint}
            list={name in FIELDS ? `audit-${name}` : undefined}
            onSet={set}
          />
        ))}
        {Object.entries(suggestions).map(([name, values]) => (
          <datalist key={name} id={`audit-${name}`}>
            {values.map((value) => (
              <option key={value} value={value} />
            ))}
          </datalist>
        ))}
        {Object.entries(TIMES).map(([name, label]) => (
          <TimeFilter key={name} name={name} label={label} value={query.get(name) ?? ""} />
        ))}
        <label>
          <input
            type="checkbox"
            checked={query.get("refused") === "1"}
            onChange={({ target }) => set("refused", target.checked ? "1" : "")}
          />{" "}
          Denied only
        </label>
      </div>
      <ProblemNote problem={error} />
      {found?.other_partitions && (
        <p className="note wait" role="status">
          These partitions have their own audit logs, which are not shown: {found.other_partitions.join(", ")}
          . Switch to one of their tenants, or run <code>thaiyyal-node audit list --partition NAME</code>.
        </p>
      )}
      {records.length > 0 ? (
        <Table
          key={filter}
          label="Audit records"
          className="audit"
          rows={records}
          onView={onView}
          id={idOf}
          onOpen={({ number }) => set("record", `${number}`)}
          head={["#", "Time", "Actor", "Action", "Target", "Outcome", "Source"].map((title) => (
            <span key={title} role="columnheader">
              {title}
            </span>
          ))}
          cells={(record) => <Cells record={record} />}
        />
      ) : (
        found?.cursor === null && (
          <Empty title="No matching records">
            <SimilarValues suggestions={suggestions} />
            <p>
              The audit log records workflow starts, changes, logins and denied calls. Most reads are not
              recorded.
              {gone.length > 0 &&
                ` Records ${formatRanges(gone.slice(-3))} are no longer available and were not searched.`}
            </p>
            {filter && (
              <a className="button" href={href(["audit"])}>
                Clear filters
              </a>
            )}
          </Empty>
        )
      )}
      {isSearching && found?.cursor ? (
        <footer className={records.length ? "count" : "empty"} role="status">
          Searching older records: {count(records.length)} found so far, {count(Number(found.cursor) - 1)}{" "}
          remaining…
        </footer>
      ) : (
        <Count of="record" rows={records.length} hasMore={!!found?.cursor} first="newest" />
      )}
    </>
  )
}

/** Offers the values that resemble a filter which matches nothing. */
function SimilarValues({ suggestions }: { suggestions: Suggestions }) {
  const { query } = useRoute()
  const similar = Object.entries(suggestions).flatMap(([name, values]) =>
    closestTo(query.get(name) ?? "", values).map((value) => [name, value]),
  )
  if (!similar.length) return null
  return (
    <div className="actions" role="group" aria-label="Suggestions">
      Did you mean:
      {similar.map(([name, value]) => (
        <button key={name + value} onClick={() => set(name, value)}>
          {value}
        </button>
      ))}
    </div>
  )
}

function Cells({ record }: { record: AuditRecord }) {
  return (
    <>
      <span role="gridcell" className="figure">
        {record.number}
      </span>
      <span role="gridcell">
        <AuditTime time={record.at} />
      </span>
      <span role="gridcell" title={[record.how, record.role, record.tenant].filter(Boolean).join(", ")}>
        {record.who}
      </span>
      <span role="gridcell" className="strong" title={record.action}>
        {describeOperation(record.action)}
        {(record.count ?? 1) > 1 && <small> × {count(record.count!)}</small>}
      </span>
      <span role="gridcell" className="mono" title={[record.about, record.target].join(" ").trim()}>
        {record.about} <Target target={record.target} />
      </span>
      <span role="gridcell">
        <Outcome outcome={record.outcome} />
      </span>
      <span role="gridcell" className="hint">
        {record.from}
      </span>
    </>
  )
}

export const Target = ({ target = "" }: { target?: string }) =>
  /^[0-9a-f]{26}$/.test(target) ? <ExecutionId id={target} href={href(["executions", target])} /> : target

export const Outcome = ({ outcome = "done" }: { outcome?: string }) => (
  <span className={outcome === "done" || outcome === "repeated" ? "" : "bad"}>{outcome}</span>
)

/** A time filter in the user's time zone. The URL includes the UTC offset, so it means the same when shared. */
function TimeFilter({ name, label, value }: { name: string; label: string; value: string }) {
  const [typed, setTyped] = useState({ clock: "", value: "" })
  const take = (clock: string) => {
    const isHalfTyped = clock < "1971" // The year passes through 0002, 0020 and 0202.
    // A time that the clocks skip has no timestamp of its own. `Date` moves it forward by the length of the gap.
    const next = isHalfTyped
      ? ""
      : (timestampsOf(clock, browserTimeZone())[0] ?? new Date(clock).toJSON() ?? "")
    setTyped({ clock, value: next })
    set(name, next)
  }
  return (
    <label className="time">
      <span className="hint">{label}</span>
      <input
        type="datetime-local"
        max="2999-12-31T23:59"
        value={typed.value === value ? typed.clock : localTimeAt(value, browserTimeZone())}
        onChange={({ target }) => take(target.value)}
      />
    </label>
  )
}
