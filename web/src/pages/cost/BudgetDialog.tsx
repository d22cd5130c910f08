/** The dialog that creates or edits a budget. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { percentOf, parsePercent } from "../analytics/format"
import { isBudgetAmount } from "./money"
import type { Budget } from "./types"

export const BUDGET_ACTION_LABELS = {
  hold: "new executions are held",
  refuse: "new executions are refused",
  nothing: "executions go on",
}
const PERIODS = Object.entries({ month: "a month (UTC)", day: "a day (UTC)" })
const PRIORITIES = [..."987654321"].map((least): [string, string] => [
  least,
  least === "9" ? "priority 9" : `priority ${least} and above`,
])

interface BudgetDialogProps {
  known: Budget | undefined
  /** The tenant to preselect for a new budget. */
  tenant: string
  taken: string[]
  onSaved: () => void
  onClose: () => void
}

export function BudgetDialog({ known, taken, onSaved, onClose, ...props }: BudgetDialogProps) {
  const [tenant, setTenant] = useState(props.tenant)
  const [workflow, setWorkflow] = useState("")
  const [period, setPeriod] = useState("month")
  const [amount, setAmount] = useState(known?.amount ?? "")
  const [warn, setWarn] = useState(known ? `${known.warn ? percentOf(known.warn) : ""}` : "80")
  const [then, setThen] = useState<string>(known?.then ?? "hold")
  const [exemptPriority, setExemptPriority] = useState(`${known?.except_priority ?? ""}`)
  const [notify, setNotify] = useState(known?.notify ?? "")
  const [isSent, setSent] = useState(false)
  const id = known?.id ?? [tenant.trim(), period, workflow.trim()].filter(Boolean).join(":")
  const share = warn.trim() ? (parsePercent(warn) ?? 0) : null
  const problems = {
    amount: isBudgetAmount(amount.trim())
      ? ""
      : "As 1000 or 12.50: above 0, below a billion, without commas.",
    warn: share === null || (share >= 0.01 && share < 1) ? "" : "From 1 to below 100.",
  }
  const shown = isSent ? problems : undefined
  const work = async () => {
    setSent(true)
    if (Object.values(problems).some(Boolean)) return ""
    await send("PUT", apiPath("cost", "budgets", id), {
      amount: amount.trim(),
      warn: share,
      then,
      except_priority: Number(exemptPriority) || null,
      notify: notify.trim() || null,
    })
    onSaved()
    return "Saved"
  }
  return (
    <Dialog title={known ? `Budget ${id}` : "New budget"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        {!known && (
          <>
            <TextField
              label="Tenant"
              required
              value={tenant}
              onText={setTenant}
              pattern="[^:]+"
              title="A name without colons"
            />
            <TextField
              label="Workflow"
              value={workflow}
              onText={setWorkflow}
              hint="Empty: all of the tenant."
            />
            <SelectField label="For" value={period} onText={setPeriod} options={PERIODS} />
          </>
        )}
        <TextField
          label="Amount"
          required
          inputMode="decimal"
          value={amount}
          onText={setAmount}
          hint={`In ${known?.currency ?? "the currency of the price list"}.`}
          problem={shown?.amount}
        />
        <TextField
          label="Warn at %"
          inputMode="decimal"
          value={warn}
          onText={setWarn}
          hint="Empty: no warning."
          problem={shown?.warn}
        />
        <div className="side-by-side">
          <SelectField
            label="When it is used up"
            value={then}
            onText={setThen}
            options={Object.entries(BUDGET_ACTION_LABELS)}
          />
          {then !== "nothing" && (
            <SelectField
              label="But for"
              value={exemptPriority}
              onText={setExemptPriority}
              options={[["", "none"], ...PRIORITIES]}
            />
          )}
        </div>
        <TextField
          label="Notify"
          value={notify}
          onText={setNotify}
          hint="A workflow of the tenant: started once at the warning, and once when it is used up."
        />
        {!known && taken.includes(id) && (
          <p className="note wait" role="status">
            The budget {id} is there already: saving replaces it.
          </p>
        )}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
