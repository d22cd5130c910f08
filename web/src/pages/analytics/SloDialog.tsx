/** The dialog that creates or edits an SLO. */

import { useState } from "react"
import { apiPath, send, type Workflow } from "../../api"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { listOf, useAllRows } from "../../components/pagination"
import { TextField } from "../../components/fields/SimpleFields"
import { percentOf, parsePercent, parseSpan, spanText } from "./format"
import { OverwriteWarning } from "./components"
import { isImportedLog } from "./scope"
import type { Slo } from "./types"

const WORKFLOWS = listOf<Workflow>("workflows")
const SPAN_S_MAX = 366 * 86_400

interface SloDialogProps {
  known: Slo | undefined
  /** The workflow to preselect for a new SLO. */
  workflow: string
  taken: string[]
  onClose: () => void
}

const isInRange = (value: number | undefined, least: number, most: number) =>
  value !== undefined && value >= least && value <= most

export function SloDialog({ known, taken, onClose, ...props }: SloDialogProps) {
  const [workflow, setWorkflow] = useState(
    known?.workflow ?? (isImportedLog(props.workflow) ? "" : props.workflow),
  )
  const [name, setName] = useState(known?.name ?? "")
  const [share, setShare] = useState(`${percentOf(known?.share ?? 0.99)}`)
  const [within, setWithin] = useState(known?.within_s ? spanText(known.within_s) : "")
  const [over, setOver] = useState(known ? spanText(known.over_s) : "28d")
  const [notify, setNotify] = useState(known?.notify ?? "")
  const [isSent, setSent] = useState(false)
  const ids = useAllRows("/v1/workflows", WORKFLOWS).rows.map(({ id }) => id)
  const problems = {
    share: isInRange(parsePercent(share), 0.01, 0.999999) ? "" : "Enter a percentage from 1 to 99.9999.",
    within:
      !within.trim() || isInRange(parseSpan(within), 0.001, SPAN_S_MAX)
        ? ""
        : "Enter a duration with a unit, from 1ms to 366d, such as 60s or 2h.",
    over: isInRange(parseSpan(over), 3600, SPAN_S_MAX)
      ? ""
      : "Enter a duration with a unit, from 1h to 366d.",
  }
  const shown = isSent ? problems : undefined
  const sloName = name.trim() || workflow.trim()
  const work = async () => {
    setSent(true)
    if (Object.values(problems).some(Boolean)) return ""
    await send("PUT", apiPath("analytics", "goals", sloName), {
      workflow: workflow.trim(),
      share: parsePercent(share),
      within_s: parseSpan(within),
      over_s: parseSpan(over),
      notify: notify.trim() || undefined,
    })
    return "Saved"
  }
  return (
    <Dialog title={known ? `Edit SLO ${known.name}` : "Create SLO"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <TextField label="Workflow" required value={workflow} onText={setWorkflow} options={ids} />
        <TextField
          label="Target (%)"
          required
          inputMode="decimal"
          value={share}
          onText={setShare}
          hint="The percentage of executions that must complete successfully."
          problem={shown?.share}
        />
        <TextField
          label="Time limit"
          value={within}
          onText={setWithin}
          hint="Measured from when an execution is accepted, such as 500ms, 60s or 2h. Leave empty for no limit."
          problem={shown?.within}
        />
        <TextField
          label="Window"
          required
          value={over}
          onText={setOver}
          hint="The rolling period that the error budget covers."
          problem={shown?.over}
        />
        <TextField
          label="Alert workflow"
          value={notify}
          onText={setNotify}
          options={ids}
          hint="Optional. This workflow starts once for each breach."
        />
        {!known && (
          <TextField
            label="Name"
            value={name}
            onText={setName}
            placeholder={workflow}
            pattern="[A-Za-z0-9._~:\-]{1,200}"
            title="Use letters, digits, periods, underscores, hyphens, colons and tildes"
            hint="Defaults to the name of the workflow."
          />
        )}
        {!known && taken.includes(sloName) && <OverwriteWarning what="An SLO" />}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
