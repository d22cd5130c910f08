/** Where a person's data is, and who has seen it. The name travels in bodies only: it is in no address and no storage. */

import { Download } from "lucide-react"
import { useState } from "react"
import { count, several } from "../../format"
import { ClassTags } from "../../masks/Masked"
import { Empty, Fact, Fold, ProblemNote } from "../../parts/basics"
import { href } from "../../route"
import { If, nameOf } from "../../session"
import { EraseDialog } from "./Erase"
import { ExportDialog } from "./Export"
import { HoldDialog } from "./Holds"
import { Listing, When, Where } from "./parts"
import { usePages } from "./usePages"

export interface Totals {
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

interface Thing {
  kind: "execution" | "kept_value" | "call"
  id: string
  workflow_id: string
  classes: string[]
}

interface Trace extends Thing {
  presence: "live" | "ended" | "in_backups"
  since: string | null
  kept_until: Record<string, string>
  dead_letters: number
  shared: boolean
  barred: boolean
}

interface Unmarked {
  workflow_id: string
  place: string
  text: string
  count: number
  examples: string[]
}

type Paged<T> = T & { cursor: string | null }

const READS_AT_ONCE = 500

/** Who comes back from an execution finds the person again. */
let last = { asker: "", subject: "" }

export function Find({ asker }: { asker: string }) {
  const [asked, setAsked] = useState({ subject: last.asker === asker ? last.subject : "", times: 0 })
  const [text, setText] = useState(asked.subject)
  const find = (subject: string) => {
    last = { asker, subject }
    setAsked({ subject, times: asked.times + 1 })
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
          aria-label="Find a person"
          placeholder="Mail address, customer number…"
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
          value={text}
          onChange={({ target }) => {
            setText(target.value)
            if (!target.value) find("")
          }}
        />
        <button className="primary">Find</button>
      </form>
      {asked.subject ? (
        <Person key={asked.times} subject={asked.subject} onErased={() => find("")} />
      ) : (
        <Empty title="Whose data do you look for?">
          Give all of what workflows have as their <code>subject</code>. Then you can export, hold or erase
          it.
        </Empty>
      )}
    </>
  )
}

function Person({ subject, onErased }: { subject: string; onErased: () => void }) {
  const found = usePages<Paged<{ totals?: Totals; fingerprint?: string; items: Trace[] }>>(
    "find",
    subject,
    () => true,
  )
  const [dialog, setDialog] = useState<"export" | "hold" | "erase">()
  const close = () => setDialog(undefined)
  const totals = found.pages[0]?.totals
  if (!totals) return <Progress of={found} />
  const traces = new Map(found.pages.flatMap(({ items }) => items).map((one) => [one.kind + one.id, one]))
  const isKnown = totals.executions + totals.kept_values + totals.calls > 0
  return (
    <>
      <section className="card" aria-label="What is known">
        <div className="top">
          <h2>{subject}</h2>
          <div className="actions">
            <button onClick={() => setDialog("export")}>
              <Download size={14} aria-hidden="true" /> Export…
            </button>
            <button onClick={() => setDialog("hold")}>Hold…</button>
            <If may="data:erase">
              <button className="danger" onClick={() => setDialog("erase")}>
                Erase…
              </button>
            </If>
          </div>
        </div>
        <div role="status">
          {isKnown ? (
            <Sums totals={totals} />
          ) : (
            <p className="hint">
              Nothing is marked as this person's. Try their other addresses and numbers, and search the
              unmarked places.
            </p>
          )}
        </div>
        <Hidden executions={totals.hidden} />
      </section>
      <div>
        <Fold title="Search unmarked places">
          <Search subject={subject} />
        </Fold>
        {isKnown && (
          <>
            <Fold title="Who has read it">
              <Reads subject={subject} />
            </Fold>
            <Fold title="Where it is" open>
              <Traces traces={[...traces.values()]} />
              <Progress of={found} />
            </Fold>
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
      {dialog === "hold" && <HoldDialog subject={subject} onClose={close} />}
      {dialog === "erase" && <EraseDialog subject={subject} onAsked={onErased} onClose={close} />}
    </>
  )
}

const COUNTS = [
  ["executions", "Executions"],
  ["running", "Not ended"],
  ["kept_values", "Kept values"],
  ["calls", "Waiting calls"],
  ["dead_letters", "Dead letters"],
  ["shared", "Also about others"],
  ["barred", "Kept only by a hold"],
] as const

function Sums({ totals }: { totals: Totals }) {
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
      <Fact name="Since">
        <When time={totals.since} />
      </Fact>
      <Fact name="Classes">
        <ClassTags classes={totals.classes} />
      </Fact>
      {totals.hosts.length > 0 && <Fact name="Sent to">{totals.hosts.join(", ")}</Fact>}
    </dl>
  )
}

const notesOf = ({ kind, presence, dead_letters, shared, barred }: Trace) =>
  [
    kind === "execution" && presence === "live" && "not ended",
    kind === "call" && "waits for an agreement",
    presence === "in_backups" && "in backups only",
    dead_letters && several(dead_letters, "dead letter"),
    shared && "also about others",
    barred && "kept only by a hold",
  ]
    .filter(Boolean)
    .join(", ")

function Whereabouts({ kind, id, workflow_id }: Thing) {
  const isKept = kind === "kept_value"
  return (
    <td>
      <span className="strong">
        {isKept ? "kept value" : workflow_id || (kind === "call" ? "call" : "unnamed")}
      </span>{" "}
      {kind === "call" ? <a href={href(["decisions", id])}>{id}</a> : <Where id={id} isKept={isKept} />}
    </td>
  )
}

function Traces({ traces }: { traces: Trace[] }) {
  return (
    <Listing label="Where it is" head={["Since", "In", "Classes", "Notes"]}>
      {traces.map((trace) => (
        <tr key={trace.kind + trace.id}>
          <td>
            <When time={trace.since} isExact />
          </td>
          <Whereabouts {...trace} />
          <td>
            {trace.classes.map((name) => (
              <span key={name}>
                <ClassTags classes={[name]} />
                {Object.hasOwn(trace.kept_until, name) && (
                  <small>
                    (until <When time={trace.kept_until[name]} />){" "}
                  </small>
                )}
              </span>
            ))}
          </td>
          <td className="hint">{notesOf(trace)}</td>
        </tr>
      ))}
    </Listing>
  )
}

function Reads({ subject }: { subject: string }) {
  type Read = Thing & { at: string; who: string; why: string }
  const found = usePages<Paged<{ reads: Read[]; cut: number }>>(
    "reads",
    subject,
    (pages) => pages.flatMap(({ reads }) => reads).length >= READS_AT_ONCE,
  )
  const all = found.pages.flatMap(({ reads }) => reads).sort((one, other) => other.at.localeCompare(one.at))
  // One *Show* is several requests.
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
        <Listing label="Who has read it" head={["When", "Who", "In", "Classes", "Reason"]}>
          {[...reads].map(([key, read]) => (
            <tr key={key}>
              <td>
                <When time={read.at} isExact />
              </td>
              <td className="strong" title={read.who}>
                {nameOf(read.who)}
              </td>
              <Whereabouts {...read} />
              <td>
                <ClassTags classes={read.classes} />
              </td>
              <td>{read.why || "–"}</td>
            </tr>
          ))}
        </Listing>
      )}
      {found.isWhole && !reads.size && <p className="hint">Nobody has opened it.</p>}
      {found.pages.some(({ cut }) => cut) && (
        <p className="hint">Some were read more often than is told here; the audit log has all.</p>
      )}
      <Progress of={found} />
    </>
  )
}

function Search({ subject }: { subject: string }) {
  type Counted = "executions" | "kept_values" | "hidden"
  const found = usePages<Paged<{ places: Unmarked[] } & Record<Counted, number>>>(
    "search",
    subject,
    () => false,
  )
  const sum = (name: Counted) => found.pages.reduce((all, page) => all + page[name], 0)
  const places = new Map<string, Unmarked>()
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
            These places have no class, so they are neither masked nor erased. Mark them in the workflow;{" "}
            <code>thaiyyal-node data reseal</code> then seals what is there.
          </p>
          <Listing label="Unmarked places" head={["Workflow", "Place", "Times", "Such as"]}>
            {[...places].map(([key, one]) => (
              <tr key={key}>
                <td className="strong">{one.workflow_id || (one.place === "kept" ? "–" : "unnamed")}</td>
                <td>{one.text}</td>
                <td className="figure">{count(one.count)}</td>
                <td className="line">
                  {one.examples.map((id) => (
                    <Where key={id} id={id} isKept={one.place === "kept"} />
                  ))}
                </td>
              </tr>
            ))}
          </Listing>
        </>
      )}
      {found.pages.length > 0 && (
        <p className="hint" role="status">
          {places.size ? "Looked at" : "Nothing unmarked in"} {several(sum("executions"), "execution")} and{" "}
          {several(sum("kept_values"), "kept value")}
          {found.isWhole ? "." : " so far."}
        </p>
      )}
      <Hidden executions={sum("hidden")} />
      <Progress of={found} />
    </>
  )
}

const Hidden = ({ executions }: { executions: number }) =>
  executions > 0 && <p className="wait">Rules hide {several(executions, "more execution")} from you.</p>

function Progress({ of: { problem, isBusy, isWhole, goOn, stop } }: { of: ReturnType<typeof usePages> }) {
  if (isWhole) return null
  return (
    <>
      <ProblemNote problem={problem} />
      <p className="line">
        <button onClick={isBusy ? stop : goOn}>
          {isBusy ? "Stop" : problem ? "Try again" : "Look further"}
        </button>
        {isBusy && <em>Looking…</em>}
      </p>
    </>
  )
}
