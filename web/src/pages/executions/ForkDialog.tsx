/** The dialog that forks an execution from a step, a call or an event, with a preview of what the fork would do. */

import { useMemo, useState } from "react"
import { apiPath, type Execution, type Json } from "../../api"
import { postWithConsent } from "../../consent"
import { uploadFilesIfLarge } from "../../files"
import { sendable } from "../../json"
import { checkUnmasked, hasMasks } from "../../masks/dataClasses"
import { ConfirmDialog } from "../../components/Confirmation"
import { JsonField, LanguageVersionContext } from "../../components/fields/Fields"
import { useIdempotencyKey } from "../../components/Form"
import { CheckField, SelectField, TextField } from "../../components/fields/SimpleFields"
import { useAllVersions, versionOptions } from "../../releases/PinField"
import { go } from "../../route"
import { usePermission } from "../../session"
import { ForkPreview, RepeatWarning, StaleWarning, useForkDryRun } from "./time-travel/ForkPreview"
import { type ForkContext, forkPointsOf } from "./forkPoints"
import { keyOf } from "./replay"

interface ForkProps extends ForkContext {
  execution: Execution
  inputs: Json
  onClose: () => void
}

interface SuppliedResult {
  key: number
  step: string
  value: Json | undefined
}

export default function ForkDialog({ execution, inputs, onClose, ...context }: ForkProps) {
  const { definition, step, path, calls } = context
  // The choices are frozen, because a running execution gains events and calls.
  const [{ points, initial }] = useState(() => forkPointsOf(context, execution.error?.node))
  const [from, setFrom] = useState(initial)
  const start = points.get(from)?.start
  const steps = calls.length
    ? calls.map((call) => keyOf(call.step, [call.number]))
    : (definition?.nodes?.map(({ id }) => id) ?? [])
  const [before] = useState(() => sendable(inputs ?? {}))
  const [edited, setEdited] = useState<Json | undefined>(before)
  const [results, setResults] = useState<SuppliedResult[]>([])
  const [version, setVersion] = useState("")
  const [isPaused, setPaused] = useState(false)

  const body = useMemo(
    () => async () => {
      const isSame = JSON.stringify(edited) === JSON.stringify(before)
      if (!isSame) checkUnmasked(edited, before)
      const given: [string, Json][] = []
      for (const one of results) given.push([one.step.trim(), await uploadFilesIfLarge(one.value ?? null)])
      return {
        ...start,
        ...(!isSame && { inputs: await uploadFilesIfLarge(edited ?? {}) }),
        ...(given.length && { results: Object.fromEntries(given) }),
        ...(version && { version: Number(version) }),
        ...(isPaused && { paused: true }),
        reason: "from the console",
      }
    },
    [start, edited, before, results, version, isPaused],
  )
  const validationMessage = validationError(edited, results)
  const forecast = useForkDryRun(execution.id, validationMessage ? undefined : body)
  // Without a preview, the node still asks for consent before it repeats a write.
  const isReady = !!forecast.own
  const shown = forecast.own ? forecast.own.response : forecast.earlier
  const keyFor = useIdempotencyKey()
  const fork = async () => {
    const sent = await body()
    const made = await postWithConsent<Execution>(apiPath("executions", execution.id, "fork"), {
      ...sent,
      ...(forecast.own?.response?.writes_again.length && { repeat_writes: true }), // The dialog lists them.
      key: keyFor(sent),
    })
    go(["executions", made.id])
    return "Execution forked"
  }
  return (
    <ConfirmDialog
      title="Fork execution"
      button="Fork"
      isSafe={!shown?.writes_again.length}
      wide
      work={fork}
      disabled={!isReady}
      onClose={onClose}
    >
      <p>A fork is a new execution that reuses results of this one. The original execution is not changed.</p>
      <LanguageVersionContext value={definition?.language === 2 ? 2 : 1}>
        <div className="forking">
          <div>
            <SelectField
              label="Fork from"
              required
              value={from}
              onText={setFrom}
              options={[...points].map(([key, { label }]) => [key, label])}
              hint={points.get(from)?.hint}
            />
            <JsonField
              label="Inputs"
              value={edited}
              onChange={setEdited}
              isStructure
              hint={
                hasMasks(before)
                  ? "If you leave the inputs unchanged, the fork uses the original values. To change any input, replace every masked value."
                  : undefined
              }
            />
            <SuppliedResultFields
              results={results}
              onChange={setResults}
              steps={steps}
              first={step ? keyOf(step, path) : ""}
            />
            <VersionField execution={execution} version={version} onText={setVersion} />
            <CheckField
              label="Start paused"
              value={isPaused}
              onChange={setPaused}
              hint="No steps run until you resume the fork."
            />
          </div>
          <ForkPreview {...forecast} validationMessage={validationMessage} />
        </div>
      </LanguageVersionContext>
      <StaleWarning forecast={shown} />
      <RepeatWarning forecast={shown} />
    </ConfirmDialog>
  )
}

/** Return the reason that the form is not ready for a dry run, or "" if it is ready. */
function validationError(inputs: Json | undefined, results: SuppliedResult[]): string {
  if (inputs === undefined) return "Enter the inputs as a JSON object, or {} for no inputs."
  if (results.some(({ step, value }) => !step.trim() || value === undefined))
    return "Enter a step and a result for each override."
  if (new Set(results.map(({ step }) => step.trim())).size < results.length)
    return "A step can have only one override."
  return ""
}

interface SuppliedResultFieldsProps {
  results: SuppliedResult[]
  onChange: (results: SuppliedResult[]) => void
  steps: string[]
  /** The selected step, which prefills the first result. */
  first: string
}

function SuppliedResultFields({ results, onChange, steps, first }: SuppliedResultFieldsProps) {
  const change = (one: SuppliedResult, changes: Partial<SuppliedResult>) =>
    onChange(results.map((each) => (each === one ? { ...one, ...changes } : each)))
  const add = () =>
    onChange([
      ...results,
      { key: (results.at(-1)?.key ?? 0) + 1, step: results.length ? "" : first, value: undefined },
    ])
  return (
    <>
      {results.map((one, index) => (
        <fieldset key={one.key} className="given">
          <legend>Override {index + 1}</legend>
          <TextField
            label="Step"
            autoFocus
            value={one.step}
            onText={(step) => change(one, { step })}
            options={steps}
            hint="For a step in a loop, add the iteration, such as discount[2]."
          />
          <JsonField label="Result" rows={2} value={one.value} onChange={(value) => change(one, { value })} />
          <button
            type="button"
            className="link"
            onClick={() => onChange(results.filter((each) => each !== one))}
          >
            Remove
          </button>
        </fieldset>
      ))}
      <p>
        <button type="button" onClick={add}>
          Override a result
        </button>{" "}
        <small>The step will not run.</small>
      </p>
    </>
  )
}

function VersionField(props: { execution: Execution; version: string; onText: (version: string) => void }) {
  const { workflow_id: id, workflow_version: own } = props.execution
  const mayChoose = usePermission("workflows:read") && !!own
  const versions = useAllVersions(mayChoose ? id : null)
  return (
    mayChoose && (
      <SelectField
        label="Version"
        value={props.version}
        onText={props.onText}
        options={[["", "Same as this execution"], ...versionOptions(undefined, versions ?? [])]}
        hint="Steps run again, starting at the first difference between the versions."
      />
    )
  )
}
