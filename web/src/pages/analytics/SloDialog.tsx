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
  onSaved: () => void
  onClose: () => void
}

const isInRange = (value: number | undefined, least: number, most: number) =>
  value !== undefined && value >= least && value <= most

export function SloDialog({ known, taken, onSaved, onClose, ...props }: SloDialogProps) {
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
    share: isInRange(parsePercent(share), 0.01, 0.999999)
      ? ""
      : "From 1 to 99.9999: a goal needs room for some misses.",
    within:
      !within.trim() || isInRange(parseSpan(within), 0.001, SPAN_S_MAX)
        ? ""
        : "With its unit, from 1ms to 366d: 60s, 2h.",
    over: isInRange(parseSpan(over), 3600, SPAN_S_MAX) ? "" : "With its unit, from 1h to 366d.",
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
    onSaved()
    return "Saved"
  }
  return (
    <Dialog title={known ? `Goal ${known.name}` : "New goal"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <TextField label="Workflow" required value={workflow} onText={setWorkflow} options={ids} />
        <TextField
          label="Share in %"
          required
          inputMode="decimal"
          value={share}
          onText={setShare}
          hint="So many of its executions complete."
          problem={shown?.share}
        />
        <TextField
          label="Within"
          value={within}
          onText={setWithin}
          hint="So soon after they were accepted: 500ms, 60s, 2h. Empty: at all."
          problem={shown?.within}
        />
        <TextField
          label="Over"
          required
          value={over}
          onText={setOver}
          hint="The budget is of so long a past."
          problem={shown?.over}
        />
        <TextField
          label="Notify"
          value={notify}
          onText={setNotify}
          options={ids}
          hint="A workflow that is started once for each breach."
        />
        {!known && (
          <TextField
            label="Name"
            value={name}
            onText={setName}
            placeholder={workflow}
            pattern="[A-Za-z0-9._~:\-]{1,200}"
            title="Letters, digits and . _ ~ : -"
            hint="Empty: that of the workflow."
          />
        )}
        {!known && taken.includes(sloName) && <OverwriteWarning what="goal" />}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
