/** Legal holds, which protect the data of a subject, workflow or execution from erasure, expiry and purging. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { shortId } from "../../format"
import { Dialog, Empty, ProblemNote } from "../../components/basics"
import { Form } from "../../components/Form"
import { useRows } from "../../components/pagination"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { Count, Table } from "../../components/Table"
import { href } from "../../route"
import { nameOf } from "../../session"
import { DateLabel, JustificationField } from "./components"

interface LegalHold {
  name: string
  workflow: string | null
  execution: string | null
  why: string
  by: string
  at: string
}

const HOLDS = (response: Record<string, unknown>) =>
  (response.items as LegalHold[]).map((one) => ({ ...one, id: one.name }))
const idOf = ({ name }: LegalHold) => name

function HoldTarget({ workflow, execution }: LegalHold) {
  if (workflow) return <a href={href(["executions"], { workflow })}>workflow {workflow}</a>
  return execution ? <a href={href(["executions", execution])}>execution {shortId(execution)}</a> : "a person"
}

export function LegalHolds() {
  const { rows, isLoading, hasMore, error, onView, reload } = useRows("/v1/data/holds", HOLDS)
  const [ending, setEnding] = useState<LegalHold>()
  const close = () => setEnding(undefined)
  const end = async () => {
    await send("DELETE", apiPath("data", "holds", ending!.name))
    reload()
    return "The hold has ended"
  }
  return (
    <>
      <ProblemNote problem={error} />
      {!rows.length && !isLoading && !error ? (
        <Empty title="Nothing is held">
          A hold keeps the data of a person, a workflow or an execution from erasure, retention and purge.
        </Empty>
      ) : (
        <Table<LegalHold>
          label="Holds"
          className="holds"
          rows={rows}
          id={idOf}
          onView={onView}
          onOpen={setEnding}
          head={
            <>
              {["Hold", "For", "Why", "Made by"].map((title) => (
                <span key={title} role="columnheader">
                  {title}
                </span>
              ))}
              <span role="columnheader">
                <span className="unseen">Actions</span>
              </span>
            </>
          }
          cells={(hold) => (
            <>
              <span role="gridcell" className="strong" title={hold.name}>
                {hold.name}
              </span>
              <span role="gridcell">
                <HoldTarget {...hold} />
              </span>
              <span role="gridcell" title={hold.why}>
                {hold.why}
              </span>
              <span role="gridcell" title={hold.by}>
                {nameOf(hold.by)}{" "}
                <small>
                  <DateLabel time={hold.at} />
                </small>
              </span>
              <span role="gridcell">
                <button
                  className="link"
                  aria-label={`End the hold ${hold.name}`}
                  onClick={() => setEnding(hold)}
                >
                  End…
                </button>
              </span>
            </>
          )}
        />
      )}
      <Count of="hold" rows={rows.length} hasMore={hasMore} first="first" />
      {ending && (
        <Dialog title={`End the hold ${ending.name}`} onClose={close}>
          <Form work={end} onDone={close}>
            <p>
              It is for <HoldTarget {...ending} />: “{ending.why}”.
            </p>
            <p>
              What only this hold has kept goes for good: erasures that wait for it go on, and so does
              retention.
            </p>
            <footer>
              <button className="danger">End it</button>
            </footer>
          </Form>
        </Dialog>
      )}
    </>
  )
}

const KINDS: [string, string][] = [
  ["subject", "a person"],
  ["workflow", "a workflow"],
  ["execution", "an execution"],
]

export function LegalHoldDialog({ subject = "", onClose }: { subject?: string; onClose: () => void }) {
  const [name, setName] = useState("")
  const [kind, setKind] = useState("subject")
  const [what, setWhat] = useState(subject)
  const [why, setWhy] = useState("")
  const hold = async () => {
    // The node rejects this too, but by then the name would have appeared in a request URL.
    const normalize = (text: string) => text.toLowerCase().replace(/\s/g, "")
    if (kind === "subject" && normalize(name).includes(normalize(what)))
      throw new Error("The name of a hold is kept, so it must not name the person: give a case number.")
    await send("PUT", apiPath("data", "holds", name), { [kind]: what.trim(), why })
    return `It is held as ${name}`
  }
  return (
    <Dialog title="New hold" onClose={onClose}>
      <Form work={hold} onDone={onClose}>
        <p>Until it is ended, nothing of this is erased, purged, or removed for its age.</p>
        <TextField
          label="Name of the hold"
          value={name}
          onText={setName}
          required
          pattern="[A-Za-z0-9][A-Za-z0-9._\-]{0,99}"
          placeholder="case-17"
          hint="Letters, digits and ._- The list shows this, and never the person."
        />
        <SelectField
          label="For"
          value={kind}
          options={KINDS}
          onText={(next) => {
            setKind(next)
            setWhat(next === "subject" ? subject : "")
          }}
        />
        <TextField
          label={kind === "subject" ? "Person" : `Id of the ${kind}`}
          value={what}
          onText={setWhat}
          required
        />
        <JustificationField value={why} onText={setWhy} placeholder="court, 2026/881" />
        <footer>
          <button className="primary">Hold it</button>
        </footer>
      </Form>
    </Dialog>
  )
}
