/** The properties panel of the workflow: its title, inputs, limits and language version. */

import type { Definition, Json } from "../../api"
import { textOf } from "../../json"
import { Collapsible } from "../../components/basics"
import { inputsOf } from "../../components/fields/Fields"
import { StepFindings } from "../../components/Findings"
import { SelectField } from "../../components/fields/SimpleFields"
import { TextArea } from "../../components/fields/TextArea"
import { useEditor } from "./editorContext"
import { LIFECYCLE_FIELDS, PolicyForm } from "./fields/PolicyForm"
import { errorsAt } from "./fields/fieldValues"
import { DeclarationTable, type FieldRename } from "./inputs/DeclarationTable"
import { type DeclaredFields, renamePinnedInput } from "./inputs/declarations"
import { useInputRename } from "./inputs/useInputRename"
import { SubjectField } from "./ClassificationFields"
import { Panel } from "./Panel"
import { PackageVersions } from "./steps/PackageVersions"

const LANGUAGE_1_INPUT_KEYS = ["type", "required", "default", "description", "label"]

export function WorkflowForm() {
  const { graph, level, verdict, change } = useEditor()
  const { rest } = graph
  const renameReferences = useInputRename()
  const put = (name: string, next: (before: Definition) => Definition) =>
    change(name, (before) => ({ ...before, rest: next(before.rest) }))
  const set = (key: string, value: unknown) =>
    put(`workflow ${key}`, (before) => ({ ...before, [key]: value }))
  const declare = (inputs: DeclaredFields | undefined, move?: FieldRename) => {
    if (!move) return set("inputs", inputs)
    const changeName = `input ${move.name}`
    put(changeName, (before) => renamePinnedInput({ ...before, inputs }, move.name, move.next))
    if (move.next) void renameReferences(changeName, move.name, move.next)
  }
  const workflowErrors = [...(verdict?.errors ?? []), ...(verdict?.obstacles ?? [])].filter(
    ({ step }) => !step,
  )
  const inputErrors = workflowErrors.filter(({ path }) => path.startsWith("inputs."))
  const unknown = inputsOf(rest)
    .flatMap(([, declaration]) => Object.keys(declaration))
    .find((key) => !LANGUAGE_1_INPUT_KEYS.includes(key))
  const policy = (rest.policy ?? {}) as Record<string, Json>
  const policySection = (part: "lifecycle" | "limits", title: string) => (
    <Collapsible
      title={title}
      open={Object.keys(policy).some((name) => LIFECYCLE_FIELDS.includes(name) === (part === "lifecycle"))}
    >
      <PolicyForm
        part={part}
        fieldErrors={errorsAt(workflowErrors, "policy")}
        value={policy}
        onChange={(next) => set("policy", Object.keys(next).length ? next : undefined)}
      />
    </Collapsible>
  )
  return (
    <Panel title="Workflow">
      <StepFindings
        verdict={{ errors: workflowErrors.filter(({ path }) => !/^(inputs\.|policy\.\w+\.)/.test(path)) }}
        step=""
      />
      <TextArea
        label="Title"
        isLine
        text={textOf(rest.name)}
        onText={(text) => set("name", text || undefined)}
      />
      <h3>Inputs</h3>
      {!rest.inputs && (
        <p className="field">
          <small>
            Inputs are the values that an execution starts with. Steps read them as{" "}
            <code>{level === 2 ? "inputs" : "context"}.name</code>
          </small>
        </p>
      )}
      {level === 1 && unknown && (
        <p className="note wait">
          Language version 1 ignores all input declarations, because one of them uses <code>{unknown}</code>.
          Defaults and validation do not apply. Switch to language version 2.
        </p>
      )}
      <DeclarationTable
        value={rest.inputs}
        onChange={declare}
        problems={inputErrors.map(({ path, message }) => ({ path: path.slice("inputs.".length), message }))}
      />
      <SelectField
        label="Language version"
        value={rest.language === undefined ? "" : String(level)}
        onText={(text) => set("language", Number(text))}
        options={[
          ...(rest.language === undefined ? [["", "Not set: runs as version 1"] as [string, string]] : []),
          ["1", "1: compatible with the original engine"],
          ["2", "2: parallel steps, signals, loops, strict validation"],
        ]}
      />
      <PackageVersions />
      {level === 2 && (
        <Collapsible title="Personal data" open={!!rest.subject}>
          <SubjectField
            value={rest.subject}
            onChange={(subject) => set("subject", subject)}
            example="inputs.email"
            hint="Identifies the person that an execution is about, so that their data can be found and erased."
          />
        </Collapsible>
      )}
      {level === 2 && policySection("lifecycle", "Business key, deadline and cleanup")}
      {level === 2 && policySection("limits", "Concurrency, rate limit and placement")}
    </Panel>
  )
}
