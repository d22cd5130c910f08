/** The form that creates or edits a schedule, event trigger or message trigger, with a preview of its next runs. */

import { X } from "lucide-react"
import { type ReactNode, useId, useMemo, useState } from "react"
import { apiPath, type Problem, send } from "../../../api"
import { renderInlineCode } from "../../../components/basics"
import { CollapsibleFields } from "../../../components/fields/CollapsibleFields"
import { SelectField, TextField } from "../../../components/fields/SimpleFields"
import { Form } from "../../../components/Form"
import { useAllRows } from "../../../components/pagination"
import { browserTimeZone } from "../../../components/timeZones"
import { words } from "../../../format"
import { useStartDefinition } from "../../../releases/useStartDefinition"
import { nameOf } from "../../../session"
import {
  BusinessKeyFields,
  type BusinessKeySettings,
  startsWorkflow,
} from "../../../triggers/BusinessKeyFields"
import {
  ConcurrencyFields,
  explainSaveError,
  FormFooter,
  NameField,
  TargetFields,
  WorkflowField,
} from "../../../triggers/commonFields"
import { InputMapping } from "../../../triggers/InputMapping"
import type { TriggerFormProps } from "../../../triggers/TriggerForm"
import { useDraft } from "../../../triggers/useDraft"
import { TRIGGER_KINDS } from "../../../triggers/useWorkflowTriggers"
import { DryRun } from "../message-triggers/DryRun"
import {
  changedFields,
  createDraft,
  definitionOf,
  isChanged,
  isEventDriven,
  problemsByField,
  rebaseDraft,
  type ScheduleDraft,
  type WhenKind,
} from "./draft"
import { NextTimes } from "./NextTimes"
import type { Schedule, ScheduleDefinition, When } from "./types"
import { usePreview } from "./usePreview"
import { WhenFields } from "./WhenFields"

const INPUT_HINTS: Partial<Record<WhenKind, string>> = {
  trigger:
    "Leave these empty to use the message's fields as inputs. Or use templates: `{{ schedule.event }}` is the message, and `{{ schedule.event.id }}` is one of its fields.",
  event: "Use templates: `{{ schedule.event }}` is the event, and `{{ schedule.event.data }}` is its data.",
}
const TIME_INPUT_HINT =
  "Use templates: `{{ schedule.time }}` is the scheduled time, and `{{ schedule.since }}` starts the period that is left."

function focusPrompt(element: HTMLElement | null) {
  element?.querySelector("select")?.focus()
  element?.scrollIntoView({ block: "center" })
}

export function ScheduleForm(props: TriggerFormProps) {
  const { kind, latest, isGone, workflow, messageType, draftKey, onSaved, onCancel } = props
  const initialDraft = () => createDraft(latest, browserTimeZone(), { kind, workflow, messageType })
  const [draft, setDraft, forgetDraft] = useDraft(draftKey, initialDraft, isChanged)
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
  const { data: target } = useStartDefinition(definition.workflow, definition.version)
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
      await send<Schedule>("PUT", positions ? `${path}&positions=${positions}` : path, sent)
      forgetDraft()
      return `${TRIGGER_KINDS[kind].label} ${base ? "saved" : "created"}`
    } catch (error) {
      const problem = error as Problem
      if (problem.message.includes("positions=keep")) {
        setPositions("")
        return ""
      }
      setProblems(explainSaveError(problem, !base))
      throw problem
    }
  }
  const replace = (next: ScheduleDraft) => {
    setDraft(next)
    setPositions(undefined)
    setProblems(new Map())
    setFormKey(formKey + 1)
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
    <>
      {isNewer && !isGone && (
        <div className="note wait" role="status">
          <strong>
            {nameOf(latest.changed_by) || "Someone"} changed this trigger while you were editing it
          </strong>
          : {changedFields(base.definition, latest.definition).map(words).join(", ")}.{" "}
          <button className="link" onClick={() => replace(rebaseDraft(draft, latest))}>
            Merge their changes
          </button>{" "}
          to continue. Your own edits take precedence.
        </div>
      )}
      <Form key={formKey} work={save} onDone={() => onSaved(name)}>
        <div className="writing">
          <div className="fields">
            {!base && (
              <NameField
                value={name}
                onText={(next) => setDraft((before) => ({ ...before, name: next }))}
                problem={problems.get("name")}
                placeholder={hasTimes ? "nightly-report" : "new-orders"}
              />
            )}
            <TargetFields
              target={definition}
              isFixed={!!workflow}
              onChange={(next) => set({ ...next })}
              problemAt={problemAt}
            />
            {target && startsWorkflow(definition as BusinessKeySettings) && (
              <InputMapping
                key={definition.workflow}
                definition={target}
                inputs={definition.inputs ?? {}}
                onChange={(inputs) => set({ inputs })}
                isOptional={isTrigger}
                hint={renderInlineCode(INPUT_HINTS[draft.kind] ?? TIME_INPUT_HINT)}
                problem={problemAt("inputs")}
              />
            )}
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
            hasTimes && <NextTimes preview={preview} isOld={isOld} />
          )}
          <div className="fields">
            {hasTimes && (
              <FormSection
                title="Calendar and dependencies"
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
            <BusinessKeyFields
              value={definition as BusinessKeySettings}
              source={hasTimes ? undefined : "schedule.event"}
              onChange={set}
              problemAt={problemAt}
            />
            <FormSection
              title="Concurrency and failures"
              fields={["concurrency", "start_within", "finish_within", "tell", "pause_after"]}
              of={definition}
              problems={problems}
            >
              <ConcurrencyFields
                value={definition.concurrency}
                defaultPolicy={hasTimes ? "reject" : "queue"}
                isUnlimitedByDefault={!!definition.signal}
                problem={problemAt("concurrency")}
                onChange={(concurrency) => set({ concurrency })}
              />
              {hasTimes && (
                <TextField
                  label="Catch-up window"
                  {...own("start_within")}
                  placeholder="Until the next scheduled time"
                  hint="How late a run may start, such as 30m, 4h or 7d. Older runs are missed."
                />
              )}{" "}
              <TextField
                label="Finish within"
                {...own("finish_within")}
                hint="A duration such as 4h. A run that has not ended by then is reported as late."
              />
              <WorkflowField
                label="Failure handler"
                {...own("tell")}
                none="None"
                hint="This workflow starts when a run fails, is late or is missed."
              />
              <TextField
                label="Pause after consecutive failures"
                type="number"
                min={0}
                max={1000}
                value={definition.pause_after ? String(definition.pause_after) : ""}
                problem={problemAt("pause_after")}
                onText={(value) => set({ pause_after: value ? Number(value) : undefined })}
                placeholder="Never"
              />
            </FormSection>
            <FormSection
              title="Advanced"
              fields={["description", "priority", "spread"]}
              of={definition}
              problems={problems}
            >
              <TextField label="Description" {...own("description")} maxLength={1000} />
              <TextField
                label="Priority"
                hint="From 0 to 9. Higher priorities run first."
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
                  label="Spread"
                  {...own("spread")}
                  hint="Adds a constant delay of up to this duration, such as 10m, so that schedules do not all start at once."
                />
              )}{" "}
            </FormSection>
            {positions !== undefined && (
              <div className="note wait" ref={focusPrompt}>
                <SelectField
                  label="Read positions"
                  hint="Your changes may make this trigger read different messages."
                  value={positions}
                  onText={setPositions}
                  options={[
                    ["", "Select…"],
                    ["keep", "Keep the positions (it reads the same messages)"],
                    ["forget", "Reset to the start position"],
                  ]}
                  required
                />
              </div>
            )}
            <FormFooter
              isNew={!base}
              onCancel={() => {
                forgetDraft()
                onCancel()
              }}
            >
              {isChanged(draft) && (
                <button type="button" className="quiet" onClick={() => replace(initialDraft())}>
                  Discard changes
                </button>
              )}
            </FormFooter>
          </div>
        </div>
      </Form>
    </>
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
        options={[["", "None"], ...calendars.map((each): [string, string] => [each, each])]}
      />
      {isChosen && (
        <SelectField
          label="Runs on closed days"
          {...own("on_closed")}
          options={[
            ["", "Skip"],
            ["next_open", "Move to the next open day"],
            ["previous_open", "Move to the previous open day"],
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
      <label htmlFor={id}>Wait for other schedules</label>
      {chosen.length > 0 && (
        <div className="line">
          {chosen.map((other) => (
            <span key={other} className="tag">
              {other}
              <button
                type="button"
                className="icon quiet"
                aria-label={`Remove ${other}`}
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
        <option value="">{chosen.length ? "Add another schedule…" : "None"}</option>
        {left.map((other) => (
          <option key={other}>{other}</option>
        ))}
      </select>
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem
          ? renderInlineCode(problem)
          : "Each run waits until these schedules have completed their runs for the same period."}
      </small>
    </div>
  )
}
