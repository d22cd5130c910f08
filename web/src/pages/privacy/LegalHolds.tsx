/** Legal holds, which protect the data of a subject, workflow or execution from erasure, expiry and purging. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { shortId } from "../../format"
import { Dialog, Empty, ProblemNote } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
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
  return execution ? (
    <a href={href(["executions", execution])}>execution {shortId(execution)}</a>
  ) : (
    "a data subject"
  )
}

export function LegalHolds({ onCreate }: { onCreate: () => void }) {
  const { rows, isLoading, hasMore, error, onView } = useRows("/v1/data/holds", HOLDS)
  const [ending, setEnding] = useState<LegalHold>()
  const close = () => setEnding(undefined)
  const end = async () => {
    await send("DELETE", apiPath("data", "holds", ending!.name))
    return "Legal hold released"
  }
  return (
    <>
      <ProblemNote problem={error} />
      {!rows.length && !isLoading && !error ? (
        <Empty title="No legal holds">
          <p>A legal hold prevents the data of a person, workflow or execution from being deleted.</p>
          <button onClick={onCreate}>Create a legal hold</button>
        </Empty>
      ) : (
        <Table<LegalHold>
          label="Legal holds"
          className="holds"
          rows={rows}
          id={idOf}
          onView={onView}
          onOpen={setEnding}
          head={
            <>
              {["Name", "Applies to", "Reason", "Created by"].map((title) => (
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
                  aria-label={`Release legal hold ${hold.name}`}
                  onClick={() => setEnding(hold)}
                >
                  Release…
                </button>
              </span>
            </>
          )}
        />
      )}
      <Count of="legal hold" rows={rows.length} hasMore={hasMore} first="first" />
      {ending && (
        <ConfirmDialog
          title={`Release legal hold ${ending.name}`}
          button="Release hold"
          work={end}
          onClose={close}
        >
          <p>
            This hold applies to <HoldTarget {...ending} />. Reason: “{ending.why}”.
          </p>
          <p>
            Pending erasures and retention periods will take effect. Data that only this hold protects from
            them will be permanently deleted.
          </p>
        </ConfirmDialog>
      )}
    </>
  )
}

const KINDS: [string, string][] = [
  ["subject", "A data subject"],
  ["workflow", "A workflow"],
  ["execution", "An execution"],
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
      throw new Error(
        "The name of a legal hold is retained, so it must not identify the person. Use a case number.",
      )
    await send("PUT", apiPath("data", "holds", name), { [kind]: what.trim(), why })
    return `Legal hold ${name} created`
  }
  return (
    <Dialog title="Create legal hold" onClose={onClose}>
      <Form work={hold} onDone={onClose}>
        <p>
          Data under a legal hold cannot be erased or purged, and does not expire, until you release the hold.
        </p>
        <TextField
          label="Name"
          value={name}
          onText={setName}
          required
          pattern="[A-Za-z0-9][A-Za-z0-9._\-]{0,99}"
          placeholder="case-17"
          hint="Use letters, digits, periods, underscores and hyphens. Do not identify the person."
        />
        <SelectField
          label="Applies to"
          value={kind}
          options={KINDS}
          onText={(next) => {
            setKind(next)
            setWhat(next === "subject" ? subject : "")
          }}
        />
        <TextField
          label={kind === "subject" ? "Data subject" : kind === "workflow" ? "Workflow ID" : "Execution ID"}
          value={what}
          onText={setWhat}
          required
        />
        <JustificationField value={why} onText={setWhy} placeholder="Court order 2026/881" />
        <footer>
          <button className="primary">Create hold</button>
        </footer>
      </Form>
    </Dialog>
  )
}
