/**
 * Finds where a data subject's data is stored, and who has read it.
 *
 * The subject's identifier is sent only in request bodies. It is never written to a URL or to browser storage.
 */

import { Download } from "lucide-react"
import { useState } from "react"
import { count, pluralize } from "../../format"
import { ClassTags } from "../../masks/Masked"
import { Empty, Fact, Collapsible, ProblemNote, renderInlineCode } from "../../components/basics"
import { href } from "../../route"
import { IfPermitted, nameOf } from "../../session"
import { EraseDialog } from "./EraseDialog"
import { ExportDialog } from "./ExportDialog"
import { LegalHoldDialog } from "./LegalHolds"
import { ScrollableTable, DateLabel, DataReference } from "./components"
import { useSubjectPages } from "./useSubjectPages"

export interface SubjectTotals {
  executions: number
  kept_values: number
  calls: number
  dead_letters: number
  running: number
  shared: number
  barred: number
  hidden: number
  since: string | null
  workflows: { workflow_id: string; executions: number }[]
  classes: string[]
  hosts: string[]
}

interface DataItem {
  kind: "execution" | "kept_value" | "call"
  id: string
  workflow_id: string
  classes: string[]
}

interface DataLocation extends DataItem {
  presence: "live" | "ended" | "in_backups"
  since: string | null
  kept_until: Record<string, string>
  dead_letters: number
  shared: boolean
  barred: boolean
}

interface UnclassifiedMatch {
  workflow_id: string
  place: string
  text: string
  count: number
  examples: string[]
}

type Paged<T> = T & { cursor: string | null }

const READS_AT_ONCE = 500

/** The last search, which is restored when the user returns from another page, such as an execution. */
let lastSearch = { requester: "", subject: "" }

export function SubjectSearch({ requester }: { requester: string }) {
  const [submitted, setSubmitted] = useState({
    subject: lastSearch.requester === requester ? lastSearch.subject : "",
    times: 0,
  })
  const [text, setText] = useState(submitted.subject)
  const find = (subject: string) => {
    lastSearch = { requester, subject }
    setSubmitted({ subject, times: submitted.times + 1 })
  }
  return (
    <>
      <form
        className="filters"
        role="search"
        onSubmit={(event) => {
          event.preventDefault()
          find(text.trim())
        }}
      >
        <input
          type="search"
          data-filter=""
          aria-label="Data subject"
          placeholder="Email address, customer number…"
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
          value={text}
          onChange={({ target }) => {
            setText(target.value)
            if (!target.value) find("")
          }}
        />
        <button className="primary">Search</button>
      </form>
      {submitted.subject ? (
        <SubjectDetails key={submitted.times} subject={submitted.subject} onErased={() => find("")} />
      ) : (
        <Empty title="Search for a data subject">
          Enter the full identifier that your workflows use as their <code>subject</code>. You can then export
          or erase the person's data, or place a legal hold.
        </Empty>
      )}
    </>
  )
}

function SubjectDetails({ subject, onErased }: { subject: string; onErased: () => void }) {
  const found = useSubjectPages<
    Paged<{ totals?: SubjectTotals; fingerprint?: string; items: DataLocation[] }>
  >("find", subject, () => true)
  const [dialog, setDialog] = useState<"export" | "hold" | "erase">()
  const close = () => setDialog(undefined)
  const totals = found.pages[0]?.totals
  if (!totals) return <Progress of={found} />
  const traces = new Map(found.pages.flatMap(({ items }) => items).map((one) => [one.kind + one.id, one]))
  const isKnown = totals.executions + totals.kept_values + totals.calls > 0
  return (
    <>
      <section className="card" aria-label="Summary">
        <div className="top">
          <h2>{subject}</h2>
          <div className="actions">
            <button onClick={() => setDialog("export")}>
              <Download size={14} aria-hidden="true" /> Export…
            </button>
            <button onClick={() => setDialog("hold")}>Place legal hold…</button>
            <IfPermitted may="data:erase">
              <button className="danger" onClick={() => setDialog("erase")}>
                Erase…
              </button>
            </IfPermitted>
          </div>
        </div>
        <div role="status">
          {isKnown ? (
            <TotalsSummary totals={totals} />
          ) : (
            <p className="hint">
              No classified data was found for this person. Try their other identifiers, or search
              unclassified data.
            </p>
          )}
        </div>
        <HiddenExecutionsNote executions={totals.hidden} />
      </section>
      <div>
        <Collapsible title="Search unclassified data">
          <UnclassifiedSearch subject={subject} />
        </Collapsible>
        {isKnown && (
          <>
            <Collapsible title="Access history">
              <AccessHistory subject={subject} />
            </Collapsible>
            <Collapsible title="Data locations" open>
              <LocationTable traces={[...traces.values()]} />
              <Progress of={found} />
            </Collapsible>
          </>
        )}
      </div>
      {dialog === "export" && (
        <ExportDialog
          subject={subject}
          totals={totals}
          fingerprint={found.pages[0].fingerprint}
          onClose={close}
        />
      )}
      {dialog === "hold" && <LegalHoldDialog subject={subject} onClose={close} />}
      {dialog === "erase" && <EraseDialog subject={subject} onRequested={onErased} onClose={close} />}
    </>
  )
}

const COUNTS = [
  ["executions", "Executions"],
  ["running", "Running"],
  ["kept_values", "Stored values"],
  ["calls", "Pending change requests"],
  ["dead_letters", "Dead letters"],
  ["shared", "Shared with other subjects"],
  ["barred", "Retained only by a legal hold"],
] as const

function TotalsSummary({ totals }: { totals: SubjectTotals }) {
  return (
    <dl className="facts">
      {COUNTS.map(
        ([key, name]) =>
          totals[key] > 0 && (
            <Fact key={key} name={name}>
              {count(totals[key])}
            </Fact>
          ),
      )}
      <Fact name="Workflows">
        {totals.workflows.map((one) => one.workflow_id || "unnamed").join(", ") || "–"}
      </Fact>
      <Fact name="First seen">
        <DateLabel time={totals.since} />
      </Fact>
      <Fact name="Data classes">
        <ClassTags classes={totals.classes} />
      </Fact>
      {totals.hosts.length > 0 && <Fact name="Sent to">{totals.hosts.join(", ")}</Fact>}
    </dl>
  )
}

const notesOf = ({ kind, presence, dead_letters, shared, barred }: DataLocation) =>
  [
    kind === "execution" && presence === "live" && "running",
    kind === "call" && "awaiting approval",
    presence === "in_backups" && "in backups only",
    dead_letters && pluralize(dead_letters, "dead letter"),
    shared && "shared with other subjects",
    barred && "retained only by a legal hold",
  ]
    .filter(Boolean)
    .join(", ")

function LocationCell({ kind, id, workflow_id }: DataItem) {
  const isKeyValue = kind === "kept_value"
  return (
    <td>
      <span className="strong">
        {isKeyValue ? "stored value" : workflow_id || (kind === "call" ? "change request" : "unnamed")}
      </span>{" "}
      {kind === "call" ? (
        <a href={href(["approvals", id])}>{id}</a>
      ) : (
        <DataReference id={id} isKeyValue={isKeyValue} />
      )}
    </td>
  )
}

function LocationTable({ traces }: { traces: DataLocation[] }) {
  return (
    <ScrollableTable label="Data locations" head={["Stored since", "Location", "Data classes", "Notes"]}>
      {traces.map((trace) => (
        <tr key={trace.kind + trace.id}>
          <td>
            <DateLabel time={trace.since} isExact />
          </td>
          <LocationCell {...trace} />
          <td>
            {trace.classes.map((name) => (
              <span key={name}>
                <ClassTags classes={[name]} />
                {Object.hasOwn(trace.kept_until, name) && (
                  <small>
                    (until <DateLabel time={trace.kept_until[name]} />){" "}
                  </small>
                )}
              </span>
            ))}
          </td>
          <td className="hint">{notesOf(trace)}</td>
        </tr>
      ))}
    </ScrollableTable>
  )
}

function AccessHistory({ subject }: { subject: string }) {
  type Read = DataItem & { at: string; who: string; why: string }
  const found = useSubjectPages<Paged<{ reads: Read[]; cut: number }>>(
    "reads",
    subject,
    (pages) => pages.flatMap(({ reads }) => reads).length >= READS_AT_ONCE,
  )
  const all = found.pages.flatMap(({ reads }) => reads).sort((one, other) => other.at.localeCompare(one.at))
  // Merge matching reads within a minute, because one click on Show sends several requests.
  const reads = new Map<string, Read>()
  for (const read of all) {
    const key = JSON.stringify([read.at.slice(0, 16), read.who, read.id, read.why])
    reads.set(key, {
      ...read,
      classes: [...new Set([...read.classes, ...(reads.get(key)?.classes ?? [])])].sort(),
    })
  }
  return (
    <>
      {reads.size > 0 && (
        <ScrollableTable label="Access history" head={["Time", "User", "Location", "Data classes", "Reason"]}>
          {[...reads].map(([key, read]) => (
            <tr key={key}>
              <td>
                <DateLabel time={read.at} isExact />
              </td>
              <td className="strong" title={read.who}>
                {nameOf(read.who)}
              </td>
              <LocationCell {...read} />
              <td>
                <ClassTags classes={read.classes} />
              </td>
              <td>{read.why || "–"}</td>
            </tr>
          ))}
        </ScrollableTable>
      )}
      {found.isWhole && !reads.size && <p className="hint">No one has viewed this data.</p>}
      {found.pages.some(({ cut }) => cut) && (
        <p className="hint">This list is incomplete. The audit log has every read.</p>
      )}
      <Progress of={found} />
    </>
  )
}

function UnclassifiedSearch({ subject }: { subject: string }) {
  type Counted = "executions" | "kept_values" | "hidden"
  const found = useSubjectPages<Paged<{ places: UnclassifiedMatch[] } & Record<Counted, number>>>(
    "search",
    subject,
    () => false,
  )
  const sum = (name: Counted) => found.pages.reduce((all, page) => all + page[name], 0)
  const places = new Map<string, UnclassifiedMatch>()
  for (const place of found.pages.flatMap((page) => page.places)) {
    const key = JSON.stringify([place.workflow_id, place.text])
    const before = places.get(key)
    places.set(key, before ? { ...before, count: before.count + place.count } : place)
  }
  return (
    <>
      {places.size > 0 && (
        <>
          <p className="note wait">
            These values have no data class, so they are neither masked nor erased. Classify them in the
            workflow, then run <code>thaiyyal-node privacy reclassify</code> to encrypt the existing data.
          </p>
          <ScrollableTable label="Unclassified data" head={["Workflow", "Location", "Count", "Examples"]}>
            {[...places].map(([key, one]) => (
              <tr key={key}>
                <td className="strong">{one.workflow_id || (one.place === "kept" ? "–" : "unnamed")}</td>
                <td>{renderInlineCode(one.text)}</td>
                <td className="figure">{count(one.count)}</td>
                <td className="line">
                  {one.examples.map((id) => (
                    <DataReference key={id} id={id} isKeyValue={one.place === "kept"} />
                  ))}
                </td>
              </tr>
            ))}
          </ScrollableTable>
        </>
      )}
      {found.pages.length > 0 && (
        <p className="hint" role="status">
          {places.size ? "Searched" : "No unclassified matches in"}{" "}
          {pluralize(sum("executions"), "execution")} and {pluralize(sum("kept_values"), "stored value")}
          {found.isWhole ? "." : " so far."}
        </p>
      )}
      <HiddenExecutionsNote executions={sum("hidden")} />
      <Progress of={found} />
    </>
  )
}

const HiddenExecutionsNote = ({ executions }: { executions: number }) =>
  executions > 0 && (
    <p className="wait">Access policies hide {pluralize(executions, "more execution")} from you.</p>
  )

function Progress({
  of: { problem, isBusy, isWhole, goOn, stop },
}: {
  of: ReturnType<typeof useSubjectPages>
}) {
  if (isWhole) return null
  return (
    <>
      <ProblemNote problem={problem} />
      <p className="line">
        <button onClick={isBusy ? stop : goOn}>{isBusy ? "Stop" : problem ? "Retry" : "Load more"}</button>
        {isBusy && <em>Searching…</em>}
      </p>
    </>
  )
}
