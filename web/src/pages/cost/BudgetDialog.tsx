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
  hold: "new executions are queued",
  refuse: "new executions are rejected",
  nothing: "executions continue",
}
const PERIODS = Object.entries({ month: "Monthly (UTC)", day: "Daily (UTC)" })
const PRIORITIES = [..."987654321"].map((least): [string, string] => [
  least,
  least === "9" ? "Priority 9" : `Priority ${least} and above`,
])

interface BudgetDialogProps {
  known: Budget | undefined
  /** The tenant to preselect for a new budget. */
  tenant: string
  taken: string[]
  onClose: () => void
}

export function BudgetDialog({ known, taken, onClose, ...props }: BudgetDialogProps) {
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
      : "Enter an amount above 0 and below one billion, without commas, such as 1000 or 12.50.",
    warn:
      share === null || (share >= 0.01 && share < 1) ? "" : "Enter a percentage of at least 1 and below 100.",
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
    return "Saved"
  }
  return (
    <Dialog title={known ? `Edit budget ${id}` : "Create budget"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        {!known && (
          <>
            <TextField
              label="Tenant"
              required
              value={tenant}
              onText={setTenant}
              pattern="[^:]+"
              title="Enter a name without colons"
            />
            <TextField
              label="Workflow"
              value={workflow}
              onText={setWorkflow}
              hint="Leave empty to cover all of the tenant's workflows."
            />
            <SelectField label="Period" value={period} onText={setPeriod} options={PERIODS} />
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
          label="Warning threshold (%)"
          inputMode="decimal"
          value={warn}
          onText={setWarn}
          hint="Leave empty for no warning."
          problem={shown?.warn}
        />

        <SelectField
          label="When the budget is used up"
          value={then}
          onText={setThen}
          options={Object.entries(BUDGET_ACTION_LABELS)}
        />
        {then !== "nothing" && (
          <SelectField
            label="Exempt executions"
            value={exemptPriority}
            onText={setExemptPriority}
            options={[["", "None"], ...PRIORITIES]}
          />
        )}
        <TextField
          label="Alert workflow"
          value={notify}
          onText={setNotify}
          hint="Optional. This workflow of the tenant starts at the warning threshold, and again when the budget is used up."
        />
        {!known && taken.includes(id) && (
          <p className="note wait" role="status">
            The budget {id} already exists. Saving will replace it.
          </p>
        )}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
