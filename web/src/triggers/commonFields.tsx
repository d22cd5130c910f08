/** The fields and buttons that the forms of all kinds of trigger share. */

import type { ReactNode } from "react"
import type { Json, Problem, Workflow } from "../api"
import { SelectField, type SelectFieldProps, TextField } from "../components/fields/SimpleFields"
import { listOf, useAllRows } from "../components/pagination"
import { problemsByField } from "../pages/triggers/schedules/draft"
import { pinOf } from "../releases/labels"
import { PinField } from "../releases/PinField"
import { href } from "../route"
import { isRevisionConflict } from "./revisionConflict"

interface NameFieldProps {
  value: string
  onText: (name: string) => void
  problem?: string
  placeholder: string
}

export const NameField = ({ onText, ...field }: NameFieldProps) => (
  <TextField
    label="Name"
    {...field}
    onText={(name) => onText(name.trim())}
    hint="Use letters, digits, periods, underscores, hyphens and tildes."
    required
    pattern="[A-Za-z0-9._~\-]{1,100}"
  />
)

const WORKFLOWS = listOf<Workflow>("workflows")

/** Selects a workflow. `none` is the label of the empty option. */
export function WorkflowField({ none, ...field }: Omit<SelectFieldProps, "options"> & { none: string }) {
  const { rows, isWhole } = useAllRows("/v1/workflows", WORKFLOWS)
  const options = rows.map(({ id, name }): [string, string] => [
    id,
    name && name !== id ? `${id} (${name})` : id,
  ])
  return (
    <>
      <SelectField {...field} options={[["", none], ...options]} />
      {field.required && isWhole && !rows.length && (
        <p className="note">
          There are no workflows yet. <a href={href(["editor"])}>Create a workflow</a> first.
        </p>
      )}
    </>
  )
}

interface Target {
  workflow: string
  version?: number | string | null
}

interface TargetFieldsProps {
  target: Target
  /** Whether only the version can be chosen. */
  isFixed: boolean
  onChange: (target: Target) => void
  problemAt: (field: string) => string | undefined
}

/** Selects the workflow and version that a trigger starts. */
export function TargetFields({
  target: { workflow, version },
  isFixed,
  onChange,
  problemAt,
}: TargetFieldsProps) {
  return (
    <>
      {!isFixed && (
        <WorkflowField
          label="Workflow"
          none="Select a workflow"
          value={workflow}
          onText={(next) => onChange({ workflow: next, version: undefined })}
          problem={problemAt("workflow")}
          required
        />
      )}
      {workflow && (
        <PinField
          id={workflow}
          value={`${version ?? ""}`}
          onText={(pin) => onChange({ workflow, version: pinOf(pin) })}
          problem={problemAt("version")}
        />
      )}
    </>
  )
}

interface ConcurrencyFieldsProps {
  value: Json | undefined
  /** The policy that applies if none is set. Deliveries, events and messages are queued, so that none is lost. */
  defaultPolicy: "queue" | "reject"
  /** Whether there is no limit unless a maximum is entered. Otherwise the default is one run at a time. */
  isUnlimitedByDefault?: boolean
  onChange: (value: Json | undefined) => void
  problem?: string
}

export function ConcurrencyFields(props: ConcurrencyFieldsProps) {
  const { value, defaultPolicy, isUnlimitedByDefault, onChange, problem } = props
  const given = (value ?? {}) as Record<string, Json | undefined>
  const set = (changes: Record<string, Json | undefined>) => {
    const next = Object.entries({ ...given, ...changes }).filter(
      ([name, one]) => one !== undefined && !(name === "on_full" && one === defaultPolicy),
    )
    onChange(next.length ? (Object.fromEntries(next) as Json) : undefined)
  }
  const isUnlimited = isUnlimitedByDefault && !value
  return (
    <div className="pair">
      <TextField
        label="Concurrency limit"
        type="number"
        min={1}
        value={given.max === undefined ? "" : String(given.max)}
        onText={(max) => set({ max: max ? Number(max) : undefined })}
        placeholder={isUnlimited ? "No limit" : "1"}
        problem={problem}
      />
      {!isUnlimited && (
        <SelectField
          label="When the limit is reached"
          value={typeof given.on_full === "string" ? given.on_full : defaultPolicy}
          onText={(on_full) => set({ on_full })}
          options={[
            ["reject", "Skip the new run"],
            ["queue", "Queue the new run"],
            ["cancel_oldest", "Cancel the oldest run"],
          ]}
        />
      )}
    </div>
  )
}

interface FormFooterProps {
  isNew: boolean
  onCancel: () => void
  children?: ReactNode
}

export const FormFooter = ({ isNew, onCancel, children }: FormFooterProps) => (
  <footer>
    {children}
    <button type="button" onClick={onCancel}>
      Cancel
    </button>
    <button className="primary">{isNew ? "Create" : "Save"}</button>
  </footer>
)

/** Return the errors of a rejected save by field. The message of a revision conflict is replaced with a clearer one. */
export function explainSaveError(problem: Problem, isNew: boolean): Map<string, string> {
  const found = problemsByField(problem)
  if (isRevisionConflict(problem)) {
    problem.message = isNew
      ? "A trigger with this name already exists. Choose another name."
      : "Someone else changed this trigger. Review the notice above, and save again."
    if (isNew) found.set("name", problem.message)
  }
  return found
}
