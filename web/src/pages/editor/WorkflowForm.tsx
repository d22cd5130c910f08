/** The panel of the workflow itself: its title, inputs, limits and language. */

import type { Definition, Json } from "../../api"
import { textOf } from "../../json"
import { Fold } from "../../parts/basics"
import { inputsOf } from "../../parts/Fields"
import { StepFindings } from "../../parts/Findings"
import { SelectField } from "../../parts/SimpleFields"
import { TextArea } from "../../parts/TextArea"
import { useEditing } from "./editing"
import { PolicyForm } from "./fields/PolicyForm"
import { flawsOf } from "./fields/typed"
import { Declarations, type Move } from "./inputs/Declarations"
import { type Declared, withSampleOf } from "./inputs/declaring"
import { useRenaming } from "./inputs/useRenaming"
import { SubjectField } from "./Marks"
import { Panel } from "./Panel"
import { Versions } from "./steps/Versions"

const LEVEL1_KEYS = ["type", "required", "default", "description", "label"]

export function WorkflowForm() {
  const { drawing, level, verdict, change } = useEditing()
  const { rest } = drawing
  const follow = useRenaming()
  const put = (name: string, next: (before: Definition) => Definition) =>
    change(name, (before) => ({ ...before, rest: next(before.rest) }))
  const set = (key: string, value: unknown) =>
    put(`workflow ${key}`, (before) => ({ ...before, [key]: value }))
  const declare = (inputs: Declared | undefined, move?: Move) => {
    if (!move) return set("inputs", inputs)
    const under = `input ${move.name}`
    put(under, (before) => withSampleOf({ ...before, inputs }, move.name, move.next))
    if (move.next) void follow(under, move.name, move.next)
  }
  const own = [...(verdict?.faults ?? []), ...(verdict?.obstacles ?? [])].filter(({ step }) => !step)
  const ofInputs = own.filter(({ path }) => path.startsWith("inputs."))
  const unknown = inputsOf(rest)
    .flatMap(([, declaration]) => Object.keys(declaration))
    .find((key) => !LEVEL1_KEYS.includes(key))
  return (
    <Panel title="Workflow">
      <StepFindings
        verdict={{ faults: own.filter(({ path }) => !/^(inputs\.|policy\.\w+\.)/.test(path)) }}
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
            What is asked for at each start. Steps read it as{" "}
            <code>{level === 2 ? "inputs" : "context"}.name</code>
          </small>
        </p>
      )}
      {level === 1 && unknown && (
        <p className="note wait">
          Language 1 passes over all inputs, as one of them has <code>{unknown}</code>: defaults do not hold,
          and nothing is checked. Take language 2.
        </p>
      )}
      <Declarations
        value={rest.inputs}
        onChange={declare}
        problems={ofInputs.map(({ path, message }) => ({ path: path.slice("inputs.".length), message }))}
      />
      <SelectField
        label="Language"
        value={String(level)}
        onText={(text) => set("language", text === "2" ? 2 : undefined)}
        options={[
          ["1", "1: as the original engine runs it"],
          ["2", "2: parallel, signals, loops, strict"],
        ]}
      />
      <Versions />
      {level === 2 && (
        <Fold title="Data about people" open={!!rest.subject}>
          <SubjectField
            value={rest.subject}
            onChange={(mark) => set("subject", mark)}
            example="inputs.email"
            hint="Whom an execution is about: their data is found and erased by it."
          />
        </Fold>
      )}
      {level === 2 && (
        <Fold title="How many run at once, how often, and where" open={!!rest.policy}>
          <PolicyForm
            isOfWorkflow
            flaws={flawsOf(own, "policy")}
            value={(rest.policy ?? {}) as Record<string, Json>}
            onChange={(policy) => set("policy", Object.keys(policy).length ? policy : undefined)}
          />
        </Fold>
      )}
    </Panel>
  )
}
