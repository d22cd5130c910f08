/** The form of a goal. */

import { useState } from "react"
import { at, send, type Workflow } from "../../api"
import { Dialog } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { listOf, useAll } from "../../parts/rows"
import { TextField } from "../../parts/SimpleFields"
import { percentOf, shareOf, spanOf, spanText } from "./figures"
import { Replaces } from "./parts"
import { isLog } from "./scope"
import type { Goal } from "./shapes"

const WORKFLOWS = listOf<Workflow>("workflows")
const SPAN_S_MAX = 366 * 86_400

interface GoalDialogProps {
  known: Goal | undefined
  /** Of a new one. */
  workflow: string
  taken: string[]
  onSaved: () => void
  onClose: () => void
}

const isIn = (value: number | undefined, least: number, most: number) =>
  value !== undefined && value >= least && value <= most

export function GoalDialog({ known, taken, onSaved, onClose, ...props }: GoalDialogProps) {
  const [workflow, setWorkflow] = useState(known?.workflow ?? (isLog(props.workflow) ? "" : props.workflow))
  const [name, setName] = useState(known?.name ?? "")
  const [share, setShare] = useState(`${percentOf(known?.share ?? 0.99)}`)
  const [within, setWithin] = useState(known?.within_s ? spanText(known.within_s) : "")
  const [over, setOver] = useState(known ? spanText(known.over_s) : "28d")
  const [notify, setNotify] = useState(known?.notify ?? "")
  const [isSent, setSent] = useState(false)
  const ids = useAll("/v1/workflows", WORKFLOWS).rows.map(({ id }) => id)
  const problems = {
    share: isIn(shareOf(share), 0.01, 0.999999)
      ? ""
      : "From 1 to 99.9999: a goal needs room for some misses.",
    within:
      !within.trim() || isIn(spanOf(within), 0.001, SPAN_S_MAX)
        ? ""
        : "With its unit, from 1ms to 366d: 60s, 2h.",
    over: isIn(spanOf(over), 3600, SPAN_S_MAX) ? "" : "With its unit, from 1h to 366d.",
  }
  const shown = isSent ? problems : undefined
  const called = name.trim() || workflow.trim()
  const work = async () => {
    setSent(true)
    if (Object.values(problems).some(Boolean)) return ""
    await send("PUT", at("analytics", "goals", called), {
      workflow: workflow.trim(),
      share: shareOf(share),
      within_s: spanOf(within),
      over_s: spanOf(over),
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
        {!known && taken.includes(called) && <Replaces what="goal" />}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
