/** A dialog that starts a workflow, with a form generated from its declared inputs. */

import { useState } from "react"
import {
  apiPath,
  type Definition,
  type Execution,
  type Json,
  type ProblemLocation,
  post,
  type Problem,
  type Workflow,
} from "../api"
import { uploadFilesIfLarge } from "../files"
import { sendable } from "../json"
import { useQuery } from "../live"
import { checkUnmasked } from "../masks/dataClasses"
import { pinOf } from "../releases/labels"
import { PinField } from "../releases/PinField"
import { useStartDefinition } from "../releases/useStartDefinition"
import { Dialog, Collapsible, ProblemNote } from "./basics"
import { DateTimeField } from "./fields/DateTimeField"
import { InputField, inputsOf, isUnfinished, JsonField, LanguageVersionContext } from "./fields/Fields"
import { SelectField, TextField } from "./fields/SimpleFields"
import { Form, useIdempotencyKey } from "./Form"
import { go } from "../route"

export type Values = Record<string, Json>

interface InputFieldsProps {
  definition: Definition
  /** The input values. Undeclared ones are preserved. */
  values: Values
  onChange: (values: Values) => void
  /** The errors of a rejected start. An error at `inputs.NAME` is shown on that field until it is edited. */
  problems?: ProblemLocation[]
  /** Whether the values are saved in a definition, in which files must be inlined. */
  isDefinition?: boolean
}

/** Renders a field for each declared input, or a single JSON field if the workflow declares none. */
export function InputFields({ definition, values, onChange, problems, isDefinition }: InputFieldsProps) {
  const declared = inputsOf(definition)
  const [dismissed, setDismissed] = useState<ProblemLocation[]>([])
  const [all, setAll] = useState<{ of: Values; shown: Json | undefined }>() // The typed value, which may not be an object yet.
  const putAll = (shown: Json | undefined) => {
    const isObject = typeof shown === "object" && shown && !Array.isArray(shown) && !isUnfinished(shown)
    const of = isObject ? (shown as Values) : {}
    setAll({ of, shown })
    onChange(of)
  }
  const isTyped = all && (all.of === values || !Object.keys({ ...all.of, ...values }).length)
  return (
    <LanguageVersionContext value={definition.language === 2 ? 2 : 1}>
      {declared.map(([name, declaration]) => {
        const problem = problems?.find((one) => isAtInput(one.path, name) && !dismissed.includes(one))
        return (
          <InputField
            key={name}
            name={name}
            declaration={declaration}
            value={Object.hasOwn(values, name) ? values[name] : undefined}
            problem={problem?.message}
            isDefinition={isDefinition}
            onChange={(value) => {
              const { [name]: _, ...others } = values
              if (problem) setDismissed([...dismissed, problem])
              onChange(value === undefined ? others : { ...values, [name]: value })
            }}
          />
        )
      })}
      {!declared.length && (
        <JsonField
          label="Inputs"
          value={isTyped ? all.shown : Object.keys(values).length ? values : undefined}
          onChange={putAll}
          problem={isTyped && all.shown !== undefined && all.shown !== all.of ? NO_OBJECT : undefined}
          placeholder="{}"
          isStructure
          isDefinition={isDefinition}
          hint={`A JSON object. Steps read its fields as ${definition.language === 2 ? "inputs" : "context"}.<name>`}
        />
      )}
    </LanguageVersionContext>
  )
}

const NO_OBJECT = 'Inputs must be a JSON object, such as {"amount": 5}.'

interface StartDialogProps {
  /** The version that is shown, with its definition. */
  workflow: Workflow
  /** The label or version number by which the workflow was requested. */
  pin?: string
  /** The inputs and business key of an earlier execution, which prefill the form. */
  previous?: { inputs: Json; key: string | undefined }
  onClose: () => void
}

export const CONFLICT_RULES: [string, string][] = [
  ["reject", "Reject this start"],
  ["use_existing", "Use the existing execution"],
  ["replace", "Cancel the existing execution"],
  ["queue", "Wait for the existing execution to end"],
]

/** Loads the live version of a workflow, and shows its start dialog. */
export function StartLiveDialog({ id, ...props }: { id: string } & Omit<StartDialogProps, "workflow">) {
  const { data, error } = useQuery<Workflow>(apiPath("workflows", id), { live: false })
  if (data?.workflow) return <StartDialog workflow={data} {...props} />
  return error ? (
    <Dialog title={`Start ${id}`} onClose={props.onClose}>
      <ProblemNote problem={error} />
    </Dialog>
  ) : null
}

/** Parse tags such as `customer:acme, region:eu`. Throws for a tag without a value. */
function parseTags(text: string): Record<string, string> {
  const pairs = text.split(",").map((tag) => tag.trim())
  return Object.fromEntries(
    pairs.filter(Boolean).map((pair) => {
      const [, name, value] = /^([^:]+):(.+)$/.exec(pair) ?? []
      if (!value)
        throw new Error(`The tag ${pair} has no value. Use the form ${pair.replace(":", "")}:value.`)
      return [name.trim(), value.trim()]
    }),
  )
}

export function StartDialog({ workflow, pin: shownBy = "", previous, onClose }: StartDialogProps) {
  const { id, version, live_version, newest_version, labels = [] } = workflow
  // Do not pin the live version by number, which would bypass a release or a rollback made since the page loaded.
  const [first] = useState(() =>
    typeof pinOf(shownBy) === "string" ? shownBy : version === live_version ? "" : `${version}`,
  )
  const [pin, setPin] = useState(first)
  const started = useStartDefinition(id, pinOf(pin))
  const definition = started.data ?? workflow.workflow!
  const [values, setValues] = useState(() => sendable(previous?.inputs ?? {}) as Values)
  const keyExpression = (definition.policy as { key?: string } | undefined)?.key
  const [businessKey, setBusinessKey] = useState(previous?.key ?? "")
  const [onConflict, setOnConflict] = useState("")
  const [startAt, setStartAt] = useState<Json>()
  const [refused, setRefused] = useState<ProblemLocation[]>()
  const [tags, setTags] = useState("")
  const [priority, setPriority] = useState(5)
  const keyOf = useIdempotencyKey()
  const start = async () => {
    const declared = new Map(inputsOf(definition)) // Drop values that were typed for another version.
    const given = Object.entries(values).filter(([name]) => !declared.size || declared.has(name))
    checkUnmasked(values, previous?.inputs)
    const body = {
      workflow_id: id,
      version: pinOf(pin),
      inputs: await uploadFilesIfLarge(Object.fromEntries(given)),
      priority,
      tags: parseTags(tags),
      business_key: (!keyExpression && businessKey) || undefined,
      on_conflict: onConflict || undefined,
      start_at: startAt,
    }
    const made = await post<Execution>("/v1/executions", { ...body, idempotency_key: keyOf(body) }).catch(
      (problem: Problem) => {
        setRefused(problem.places)
        throw problem
      },
    )
    go(["executions", made.id])
    return "Started"
  }
  return (
    <Dialog title={`Start ${id}`} onClose={onClose}>
      <Form work={start} onDone={onClose}>
        <InputFields definition={definition} values={values} onChange={setValues} problems={refused} />
        {(newest_version !== 1 || labels.length > 1 || !!pin) && (
          <PinField id={id} value={pin} onText={setPin} problem={started.error?.message} />
        )}
        <Collapsible title="Tags and priority">
          <div className="field">
            <label htmlFor="tags">Tags</label>
            <input
              id="tags"
              placeholder="customer:acme, region:eu"
              value={tags}
              onChange={(event) => setTags(event.target.value)}
            />
          </div>
          <div className="field">
            <label htmlFor="priority">Priority (9 is highest)</label>
            <input
              id="priority"
              type="number"
              min={0}
              max={9}
              value={priority}
              onChange={(event) => setPriority(Number(event.target.value))}
            />
          </div>
        </Collapsible>
        <Collapsible title="Business key and start time" open={!keyExpression && !!previous?.key}>
          {keyExpression ? (
            <p className="hint">
              The business key is <code>{keyExpression}</code>.
            </p>
          ) : (
            <TextField
              label="Business key"
              value={businessKey}
              onText={setBusinessKey}
              hint="An identifier such as an order number. Only one execution at a time can have each key."
            />
          )}
          <SelectField
            label="If the key is in use"
            value={onConflict}
            onText={setOnConflict}
            options={[["", "Default"], ...CONFLICT_RULES]}
          />
          <DateTimeField
            label="Start time"
            value={startAt}
            onChange={setStartAt}
            hint="Leave empty to start now"
          />
        </Collapsible>
        <footer>
          <button className="primary">Start</button>
        </footer>
      </Form>
    </Dialog>
  )
}

/** Return whether a problem's path is an input, or a field or an item inside it. */
function isAtInput(path: string, name: string) {
  return [".", "["].some((next) => `${path}.`.startsWith(`inputs.${name}${next}`))
}
