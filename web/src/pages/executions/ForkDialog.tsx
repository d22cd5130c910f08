/**
 * A dialog that forks an execution. The fork reuses either the results that are not downstream of a step, or those
 * that existed at an event.
 */

import { useMemo, useState } from "react"
import { apiPath, type Definition, type Execution, type Json } from "../../api"
import { postWithConsent } from "../../consent"
import { uploadFilesIfLarge } from "../../files"
import { sendable } from "../../json"
import { checkUnmasked, hasMasks } from "../../masks/dataClasses"
import { Dialog } from "../../components/basics"
import { JsonField, LanguageVersionContext } from "../../components/fields/Fields"
import { Form, useIdempotencyKey } from "../../components/Form"
import { CheckField, SelectField, TextField } from "../../components/fields/SimpleFields"
import { useAllVersions, versionOptions } from "../../releases/PinField"
import { go } from "../../route"
import { usePermission } from "../../session"
import { ForkPreview, RepeatWarning, useForkDryRun } from "./time-travel/ForkPreview"
import { keyOf } from "./replay"

export interface ForkProps {
  execution: Execution
  inputs: Json
  definition: Definition | undefined
  step: string | undefined
  /** The loop iteration of `step`. */
  path?: number[]
  /** The event to fork from, instead of a step. */
  event?: { seq: number; description: string }
  onClose: () => void
}

interface SuppliedResult {
  key: number
  step: string
  value: Json | undefined
}

export default function ForkDialog({
  execution,
  inputs,
  definition,
  step,
  path,
  onClose,
  ...props
}: ForkProps) {
  const [event] = useState(props.event) // Frozen, because a running execution gains events.
  const steps = definition?.nodes?.map(({ id }) => id) ?? []
  const targets = new Set(definition?.edges?.map(({ target }) => target))
  const [from, setFrom] = useState(
    step ?? execution.error?.node ?? steps.find((id) => !targets.has(id)) ?? "",
  )
  const [before] = useState(() => sendable(inputs ?? {}))
  const [edited, setEdited] = useState<Json | undefined>(before)
  const [results, setResults] = useState<SuppliedResult[]>([])
  const [version, setVersion] = useState("")
  const [isPaused, setPaused] = useState(false)
  const round = from === step && path?.length ? path : undefined

  const body = useMemo(
    () => async () => {
      const isSame = JSON.stringify(edited) === JSON.stringify(before)
      if (!isSame) checkUnmasked(edited, before)
      const given: [string, Json][] = []
      for (const one of results) given.push([one.step.trim(), await uploadFilesIfLarge(one.value ?? null)])
      return {
        ...(event ? { at: event.seq } : { from_step: from, path: round }),
        ...(!isSame && { inputs: await uploadFilesIfLarge(edited ?? {}) }),
        ...(given.length && { results: Object.fromEntries(given) }),
        ...(version && { version: Number(version) }),
        ...(isPaused && { paused: true }),
        reason: "from the console",
      }
    },
    [event, from, round?.join(), edited, before, results, version, isPaused],
  )
  const validationMessage = validationError(edited, results)
  const needsDryRun = !!(event || round) // Forking from a step in a loop means forking from the event before it.
  const forecast = useForkDryRun(execution.id, validationMessage ? undefined : body)
  // A fork from a step does not depend on its dry run, so a failed dry run does not block it.
  const isReady = needsDryRun ? !!forecast.own?.response : !!(validationMessage || forecast.own)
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
  const inputsField = (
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
  )
  return (
    <Dialog
      title={event ? `Fork from event ${event.seq}` : "Fork from a step"}
      onClose={onClose}
      wide={!!event}
    >
      <Form work={fork} onDone={onClose}>
        <p>
          A fork is a new execution. It reuses{" "}
          {event
            ? `the results that existed at this event (${event.description})`
            : "the other results, and reruns the selected step and its downstream steps"}
          . The original execution is not changed.
        </p>
        <LanguageVersionContext value={definition?.language === 2 ? 2 : 1}>
          {event ? (
            <div className="forking">
              <div>
                {inputsField}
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
          ) : (
            <>
              <SelectField
                label="From step"
                required
                value={from}
                onText={setFrom}
                options={steps.map((id) => [id, id === step ? keyOf(id, path) : id])}
              />
              {inputsField}
              {needsDryRun && <ForkPreview {...forecast} validationMessage={validationMessage} />}
            </>
          )}
        </LanguageVersionContext>
        <RepeatWarning forecast={forecast.own ? forecast.own.response : forecast.earlier} />
        {!needsDryRun && forecast.own?.problem && (
          <p className="note wait">
            Could not check for repeated writes. A fork sends its writes under new idempotency keys.
          </p>
        )}
        <footer>
          <button className="primary" disabled={!isReady}>
            Fork
          </button>
        </footer>
      </Form>
    </Dialog>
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
