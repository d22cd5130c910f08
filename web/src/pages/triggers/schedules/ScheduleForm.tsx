/** The form that creates or edits a schedule, with a live preview of its next scheduled times. */

import { X } from "lucide-react"
import { type ReactNode, useEffect, useId, useMemo, useState } from "react"
import { apiPath, type Json, type Problem, send, type Workflow } from "../../../api"
import { useQuery } from "../../../live"
import { Empty, ProblemNote } from "../../../components/basics"
import { InputField, inputsOf, JsonField, LanguageVersionContext } from "../../../components/fields/Fields"
import { CollapsibleFields } from "../../../components/fields/CollapsibleFields"
import { Form } from "../../../components/Form"
import { listOf, useAllRows } from "../../../components/pagination"
import { pinOf } from "../../../releases/labels"
import { PinField } from "../../../releases/PinField"
import { useStartDefinition } from "../../../releases/useStartDefinition"
import { go, href, useRoute } from "../../../route"
import { nameOf } from "../../../session"
import {
  createDraft,
  changedFields,
  definitionOf,
  type ScheduleDraft,
  discardDraft,
  hasUnsavedDrafts,
  isChanged,
  isEventDriven,
  storeDraft,
  getDraft,
  type WhenKind,
  problemsByField,
  rebaseDraft,
} from "./draft"
import { SelectField, type SelectFieldProps, TextField } from "../../../components/fields/SimpleFields"
import { browserTimeZone } from "../../../components/timeZones"
import { NextTimes } from "./NextTimes"
import type { ScheduleDefinition, Schedule, When } from "./types"
import { DryRun } from "../message-triggers/DryRun"
import { usePreview } from "./usePreview"
import { WhenFields } from "./WhenFields"

// Warn about unsaved drafts even while another page is open, because they exist only in memory.
addEventListener("beforeunload", (event) => hasUnsavedDrafts() && event.preventDefault())

export default function ScheduleForm({ name }: { name: string | undefined }) {
  const { data, error } = useQuery<Schedule>(name ? apiPath("schedules", name) : null)
  if (name && !data)
    return error?.status === 404 ? (
      <Empty title={`There is no schedule ${name}`}>
        <a href={href(["triggers"])}>All schedules</a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  return <Content latest={data} isGone={error?.status === 404} />
}

function focusPrompt(element: HTMLElement | null) {
  element?.querySelector("select")?.focus()
  element?.scrollIntoView({ block: "center" })
}

/** Renders the form. `isGone` means that the schedule was deleted after it was loaded. */
function Content({ latest, isGone }: { latest: Schedule | undefined; isGone: boolean }) {
  const trigger = useRoute().query.get("trigger")
  const [draft, setDraft] = useState(
    () => getDraft(latest) ?? createDraft(latest, browserTimeZone(), trigger),
  )
  const [positions, setPositions] = useState<string>() // Whether to retain or reset a trigger's read positions. Undefined until the node requires that choice.
  const [problems, setProblems] = useState<ReadonlyMap<string, string>>(new Map())
  const [formKey, setFormKey] = useState(0) // incremented to reset the fields when the draft is replaced
  const { base, name, definition } = draft
  const sent = definitionOf(draft)
  const { preview, isOld } = usePreview(sent)
  const previewed = useMemo(
    () => (preview?.problem ? problemsByField(preview.problem) : undefined),
    [preview],
  )
  const problemAt = (field: string) => problems.get(field) ?? (isOld ? undefined : previewed?.get(field))
  useEffect(() => storeDraft(draft), [draft])
  const set = (changes: Partial<ScheduleDefinition>) => {
    setDraft((before) => ({
      ...before,
      definition: { ...before.definition, ...changes } as ScheduleDefinition,
    }))
    setProblems((before) => new Map([...before].filter(([field]) => !(field.split(".")[0] in changes))))
  }
  const setWhen = (kind: WhenKind, when: When) => {
    setPositions(undefined)
    setDraft((before) => ({ ...before, kind, whenByKind: { ...before.whenByKind, [kind]: when } }))
    setProblems((before) => new Map([...before].filter(([field]) => !field.startsWith("when"))))
  }
  const save = async () => {
    setProblems(new Map())
    try {
      const path = `${apiPath("schedules", name)}?if_revision=${isGone ? 0 : (base?.revision ?? 0)}`
      const saved = await send<Schedule>("PUT", positions ? `${path}&positions=${positions}` : path, sent)
      discardDraft(draft)
      go(["triggers", saved.name])
      return "Saved"
    } catch (error) {
      const problem = error as Problem
      if (problem.message.includes("positions=keep")) {
        setPositions("")
        return ""
      }
      const found = problemsByField(problem)
      if (/has revision \d/.test(problem.message)) {
        problem.message = base
          ? "Somebody else has changed it meanwhile: look at the top."
          : "There is a schedule of this name: take another one, or change that."
        if (!base) found.set("name", problem.message)
      }
      setProblems(found)
      throw problem
    }
  }
  const replace = (next: ScheduleDraft) => {
    setDraft(next)
    setPositions(undefined)
    setProblems(new Map())
    setFormKey(formKey + 1)
  }
  const discard = () => {
    discardDraft(draft)
    replace(createDraft(latest, browserTimeZone(), trigger))
  }
  const hasTimes = !isEventDriven(draft.kind)
  const isTrigger = draft.kind === "trigger"
  const isNewer = !!latest && !!base && latest.revision > base.revision
  const text = (field: string) => (typeof definition[field] === "string" ? (definition[field] as string) : "")
  const own = (field: string) => ({
    value: text(field),
    problem: problemAt(field),
    onText: (value: string) => set({ [field]: value }),
  })
  return (
    <div className="page">
      <header className="top">
        <div>
          <a className="crumb" href={href(["triggers"])}>
            Schedules
          </a>
          {base && (
            <a className="crumb" href={href(["triggers", base.name])}>
              {base.name}
            </a>
          )}
          <h1>{base ? "Edit" : "New schedule"}</h1>
          {isChanged(draft) && <small>not saved</small>}
        </div>
        {isChanged(draft) && (
          <div className="actions">
            <button className="quiet" onClick={discard}>
              Discard
            </button>
          </div>
        )}
      </header>
      {isGone && (
        <p className="note wait" role="status">
          Somebody has deleted it meanwhile: saving makes it anew.
        </p>
      )}
      {isNewer && !isGone && (
        <div className="note wait" role="status">
          <strong>{nameOf(latest.changed_by) || "Somebody"} has changed it meanwhile</strong>:{" "}
          {changedFields(base.definition, latest.definition).join(", ")}.{" "}
          <button className="link" onClick={() => replace(rebaseDraft(draft, latest))}>
            Go on from there
          </button>
          : what you have changed yourself stays.
        </div>
      )}
      <Form key={formKey} work={save} onDone={() => {}}>
        <div className="writing">
          <div className="fields">
            {!base && (
              <TextField
                label="Name"
                value={name}
                onText={(next) => setDraft((before) => ({ ...before, name: next.trim() }))}
                problem={problems.get("name")}
                hint="Letters, digits and . _ ~ -"
                required
                pattern="[A-Za-z0-9._~\-]{1,100}"
                placeholder="nightly-report"
              />
            )}
            <WorkflowField
              label="Workflow"
              {...own("workflow")}
              onText={(workflow) => set({ workflow, version: undefined })}
              required
            />
            {definition.workflow && (
              <PinField
                id={definition.workflow}
                value={`${definition.version ?? ""}`}
                onText={(pin) => set({ version: pinOf(pin) })}
                problem={problemAt("version")}
              />
            )}
            <Inputs
              workflow={text("workflow")}
              pin={definition.version}
              inputs={definition.inputs ?? {}}
              onChange={(inputs) => set({ inputs })}
              problem={problemAt("inputs")}
              kind={draft.kind}
            />
            <WhenFields draft={draft} problemAt={problemAt} onWhen={setWhen} words={preview?.words ?? ""} />
          </div>
          {isTrigger ? (
            <aside className="next" aria-label="Next messages">
              <h2>Next messages</h2>
              <DryRun
                name={name}
                definition={sent}
                onRefused={(problem) => setProblems(problemsByField(problem))}
              />
            </aside>
          ) : (
            <NextTimes preview={preview} isOld={isOld} isKnown={hasTimes} />
          )}
          <div className="fields">
            {hasTimes && (
              <FormSection
                title="Closed days and other schedules"
                fields={["calendar", "on_closed", "after"]}
                of={definition}
                problems={problems}
              >
                <CalendarFields own={own} isChosen={!!text("calendar")} />
                <AfterField
                  name={name}
                  chosen={definition.after ?? []}
                  onChange={(after) => set({ after })}
                  problem={problemAt("after")}
                />
              </FormSection>
            )}{" "}
            <FormSection
              title={isTrigger ? "Runs at once, long and failed runs" : "Late, long and failed runs"}
              fields={["concurrency", "start_within", "finish_within", "tell", "pause_after"]}
              of={definition}
              problems={problems}
            >
              <ConcurrencyFields
                value={definition.concurrency}
                isSent={!hasTimes}
                problem={problemAt("concurrency")}
                onChange={(concurrency) => set({ concurrency })}
              />
              {hasTimes && (
                <TextField
                  label="May start late by"
                  {...own("start_within")}
                  placeholder="until the next one is due"
                  hint="such as 30m, 4h or 7d; what is too old is missed"
                />
              )}{" "}
              <TextField
                label="Should end within"
                {...own("finish_within")}
                hint="such as 4h, from the due time on; shown as at risk before"
              />
              <WorkflowField
                label="Tell"
                {...own("tell")}
                none="nobody"
                hint="this workflow is started when a run is late, missed or has failed"
              />
              <TextField
                label="Pause after so many failures in a row"
                type="number"
                min={0}
                max={1000}
                value={definition.pause_after ? String(definition.pause_after) : ""}
                problem={problemAt("pause_after")}
                onText={(value) => set({ pause_after: value ? Number(value) : undefined })}
                placeholder="never"
              />
            </FormSection>
            <FormSection
              title="Description, priority, spread"
              fields={["description", "priority", "spread"]}
              of={definition}
              problems={problems}
            >
              <TextField label="Description" {...own("description")} maxLength={1000} />
              <TextField
                label="Priority, 9 first"
                type="number"
                min={0}
                max={9}
                value={definition.priority === undefined ? "" : String(definition.priority)}
                problem={problemAt("priority")}
                onText={(value) => set({ priority: value ? Number(value) : undefined })}
                placeholder="5"
              />
              {hasTimes && (
                <TextField
                  label="Spread over"
                  {...own("spread")}
                  hint="such as 10m: it starts later by a part of it, always the same, so that not all start at once"
                />
              )}{" "}
            </FormSection>
            {positions !== undefined && (
              <div className="note wait" ref={focusPrompt}>
                <SelectField
                  label="It may read something else now. Its positions"
                  value={positions}
                  onText={setPositions}
                  options={[
                    ["", "choose…"],
                    ["keep", "stay: these are the same messages"],
                    ["forget", "are forgotten: it begins anew"],
                  ]}
                  required
                />
              </div>
            )}
            <footer>
              <a className="button" href={href(["triggers", ...(base ? [base.name] : [])])}>
                Back
              </a>
              <button className="primary">{base ? "Save" : "Make it"}</button>
            </footer>
          </div>
        </div>
      </Form>
    </div>
  )
}

function FormSection({
  title,
  fields,
  of,
  problems,
  children,
}: {
  title: string
  fields: string[]
  of: ScheduleDefinition
  problems: ReadonlyMap<string, string>
  children: ReactNode
}) {
  const isWrong = [...problems.keys()].some((field) => fields.includes(field.split(".")[0]))
  const hasValues = fields.some((field) => of[field] !== undefined)
  return <CollapsibleFields {...{ title, hasValues, isWrong, children }} />
}

const WORKFLOWS = listOf<Workflow>("workflows")

function WorkflowField({ none, ...field }: Omit<SelectFieldProps, "options"> & { none?: string }) {
  const { rows } = useAllRows("/v1/workflows", WORKFLOWS)
  const options = rows.map(({ id, name }): [string, string] => [
    id,
    name && name !== id ? `${id} (${name})` : id,
  ])
  return <SelectField {...field} options={[["", none ?? ""], ...options]} />
}

interface InputsProps {
  workflow: string
  pin?: number | string | null
  inputs: Record<string, Json>
  onChange: (inputs: Record<string, Json>) => void
  problem?: string
  kind: WhenKind
}

function Inputs({ workflow, pin, ...props }: InputsProps) {
  const { data } = useStartDefinition(workflow, pin)
  return data ? <DeclaredInputs key={workflow} definition={data} {...props} /> : null
}

/** Shows a field for each input that the workflow declares, and a JSON field for the rest. */
function DeclaredInputs({
  definition,
  inputs,
  onChange,
  problem,
  kind,
}: Omit<InputsProps, "workflow"> & { definition: Workflow["workflow"] & object }) {
  const declared = inputsOf(definition)
  const isDeclared = (name: string) => declared.some(([known]) => known === name)
  const [rest, setRest] = useState<Json | undefined>(() => {
    const found = Object.entries(inputs).filter(([name]) => !isDeclared(name))
    return found.length ? Object.fromEntries(found) : undefined
  })
  const [hasRest] = useState(!declared.length || rest !== undefined)
  const put = (name: string, value: Json | undefined) => {
    const { [name]: _, ...others } = inputs
    onChange(value === undefined ? others : { ...others, [name]: value })
  }
  return (
    <fieldset>
      <legend>Inputs</legend>
      <LanguageVersionContext value={definition.language === 2 ? 2 : 1}>
        {declared.map(([name, declaration]) => (
          <InputField
            key={name}
            name={name}
            declaration={kind === "trigger" ? { ...declaration, required: false } : declaration}
            value={inputs[name]}
            onChange={(value) => put(name, value)}
            isDefinition
            hasTemplates
          />
        ))}
        {hasRest && (
          <JsonField
            label={declared.length ? "Others" : "Inputs"}
            value={rest}
            onChange={(next) => {
              setRest(next)
              const known = Object.entries(inputs).filter(([name]) => isDeclared(name))
              onChange({ ...Object.fromEntries(known), ...(next as Record<string, Json> | undefined) })
            }}
            placeholder="{}"
            isStructure
            isDefinition
          />
        )}
      </LanguageVersionContext>
      <small className={problem ? "bad" : ""}>
        {problem ||
          (kind === "trigger" ? (
            <>
              With all left empty, the fields of the message are the inputs. Else{" "}
              <code>{"{{ schedule.event }}"}</code> is the message, and{" "}
              <code>{"{{ schedule.event.id }}"}</code> a field of it.
            </>
          ) : (
            <>
              In a text, <code>{"{{ schedule.time }}"}</code> is the due time, and{" "}
              <code>{"{{ schedule.since }}"}</code> the one that the last run was for
              {isEventDriven(kind) && (
                <>
                  ; <code>{"{{ schedule.event }}"}</code> is what was sent
                </>
              )}
              .
            </>
          ))}
      </small>
    </fieldset>
  )
}

type FieldBinder = (field: string) => {
  value: string
  problem: string | undefined
  onText: (value: string) => void
}

function CalendarFields({ own, isChosen }: { own: FieldBinder; isChosen: boolean }) {
  const { rows: calendars } = useAllRows("/v1/calendars", NAMES)
  return (
    <>
      <SelectField
        label="Calendar"
        {...own("calendar")}
        options={[["", "open each day"], ...calendars.map((each): [string, string] => [each, each])]}
      />
      {isChosen && (
        <SelectField
          label="What is due on a closed day"
          {...own("on_closed")}
          options={[
            ["", "is skipped"],
            ["next_open", "runs on the next open day"],
            ["previous_open", "runs on the last open day before"],
          ]}
        />
      )}
    </>
  )
}

const NAMES = (response: Record<string, unknown>) =>
  (response.items as { name: string }[]).map(({ name }) => name)

interface AfterFieldProps {
  name: string
  chosen: string[]
  onChange: (names: string[]) => void
  problem?: string
}

function AfterField({ name, chosen, onChange, problem }: AfterFieldProps) {
  const id = useId()
  const { rows } = useAllRows("/v1/schedules", NAMES)
  const left = rows.filter((other) => other !== name && !chosen.includes(other))
  return (
    <div className="field">
      <label htmlFor={id}>After</label>
      {chosen.length > 0 && (
        <div className="line">
          {chosen.map((other) => (
            <span key={other} className="tag">
              {other}
              <button
                type="button"
                className="icon quiet"
                aria-label={`Not after ${other}`}
                onClick={() => onChange(chosen.filter((one) => one !== other))}
              >
                <X size={11} />
              </button>
            </span>
          ))}
        </div>
      )}
      <select
        id={id}
        value=""
        aria-invalid={!!problem}
        aria-describedby={`${id}-hint`}
        onChange={({ target }) => target.value && onChange([...chosen, target.value])}
      >
        <option value="">{chosen.length ? "and another schedule…" : "no other schedule"}</option>
        {left.map((other) => (
          <option key={other}>{other}</option>
        ))}
      </select>
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem || "It waits until their runs of the same time have completed."}
      </small>
    </div>
  )
}

interface OverlapProps {
  value: Json | undefined
  /** Whether events, webhooks or messages start the runs. These queue by default, because they are not sent again. */
  isSent: boolean
  onChange: (value: Json | undefined) => void
  problem?: string
}

function ConcurrencyFields({ value, isSent, onChange, problem }: OverlapProps) {
  const given = (value ?? {}) as Record<string, Json | undefined>
  const defaultPolicy = isSent ? "queue" : "reject"
  const set = (changes: Record<string, Json | undefined>) => {
    const next = Object.entries({ ...given, ...changes }).filter(([, one]) => one !== undefined && one !== "")
    onChange(next.length ? (Object.fromEntries(next) as Json) : undefined)
  }
  return (
    <div className="pair">
      <SelectField
        label="If one is still under way"
        value={typeof given.on_full === "string" ? given.on_full : defaultPolicy}
        onText={(on_full) => set({ on_full: on_full === defaultPolicy ? undefined : on_full })}
        options={[
          ["reject", "the next one is skipped"],
          ["queue", "the next one waits"],
          ["cancel_oldest", "it is cancelled"],
        ]}
        problem={problem}
      />
      <TextField
        label="Runs at once"
        type="number"
        min={1}
        value={given.max === undefined ? "" : String(given.max)}
        onText={(max) => set({ max: max ? Number(max) : undefined })}
        placeholder="1"
      />
    </div>
  )
}
