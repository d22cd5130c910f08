/** The panel of the workflow itself: its title, language and inputs. */

import { Plus, X } from "lucide-react"
import { useState } from "react"
import type { Definition, InputDeclaration } from "../../api"
import { textOf } from "../../json"
import { InputField, inputsOf } from "../../parts/Fields"
import { TextArea } from "../../parts/TextArea"
import { useEditing } from "./editing"
import { Panel } from "./Panel"

function freeName(inputs: Record<string, InputDeclaration>): string {
  let number = 1
  while (`input_${number}` in inputs) number++
  return `input_${number}`
}

const INPUT_TYPES = ["any", "string", "number", "boolean", "array", "object", "bytes"]

export function WorkflowForm() {
  const { drawing, verdict, change } = useEditing()
  const { rest } = drawing
  const faults = verdict?.faults.filter(({ step }) => !step) ?? []
  const onChange = (rest: Definition) => change("workflow", (before) => ({ ...before, rest }))
  const inputs = inputsOf(rest)
  const put = (next: [string, InputDeclaration][]) =>
    onChange({ ...rest, inputs: next.length ? Object.fromEntries(next) : undefined })
  return (
    <Panel title="Workflow">
      {faults.map(({ message }) => (
        <p key={message} className="note bad">
          {message}
        </p>
      ))}
      <TextArea
        label="Title"
        isLine
        text={textOf(rest.name)}
        onText={(text) => onChange({ ...rest, name: text || undefined })}
      />
      <div className="field">
        <label htmlFor="language">Language</label>
        <select
          id="language"
          value={rest.language ?? 1}
          onChange={({ target }) => onChange({ ...rest, language: target.value === "2" ? 2 : undefined })}
        >
          <option value={1}>1: as the original engine runs it</option>
          <option value={2}>2: parallel, signals, loops, strict</option>
        </select>
      </div>
      <h3>Inputs</h3>
      {inputs.map(([name, declaration], place) => {
        const set = (changes: Partial<InputDeclaration>) =>
          put(inputs.with(place, [name, { ...declaration, ...changes }]))
        return (
          <div key={place} className="item">
            <button
              className="icon quiet"
              aria-label={`Remove input ${name}`}
              onClick={() => put(inputs.toSpliced(place, 1))}
            >
              <X size={13} />
            </button>
            <div className="line">
              <NameInput
                key={name}
                name={name}
                isFree={(next) => !!next && !(next in (rest.inputs ?? {}))}
                onRename={(next) => put(inputs.with(place, [next, declaration]))}
              />
              <select
                aria-label={`Type of ${name}`}
                value={declaration.type ?? "any"}
                onChange={({ target }) => set({ type: target.value })}
              >
                {INPUT_TYPES.filter(
                  (type) => type !== "bytes" || rest.language === 2 || declaration.type === type, // level 1 has none
                ).map((type) => (
                  <option key={type}>{type}</option>
                ))}
              </select>
            </div>
            <TextArea
              label="description"
              isLine
              text={textOf(declaration.description)}
              onText={(text) => set({ description: text || undefined })}
            />
            <InputField
              key={declaration.type}
              name="default"
              declaration={{ type: declaration.type }}
              value={declaration.default}
              onChange={(value) => set({ default: value })}
              isDefinition
            />
            <label>
              <input
                type="checkbox"
                checked={!!declaration.required}
                onChange={({ target }) => set({ required: target.checked })}
              />{" "}
              required
            </label>
          </div>
        )
      })}
      <button onClick={() => put([...inputs, [freeName(rest.inputs ?? {}), { type: "string" }]])}>
        <Plus size={13} aria-hidden="true" /> Add an input
      </button>
    </Panel>
  )
}

interface NameProps {
  name: string
  isFree: (name: string) => boolean
  onRename: (name: string) => void
}

/** Taken when it is left: on the way to a new name there may be one that another input has. */
function NameInput({ name, isFree, onRename }: NameProps) {
  const [text, setText] = useState(name)
  const isFine = text === name || isFree(text)
  return (
    <input
      aria-label="Name of the input"
      value={text}
      aria-invalid={!isFine}
      title={isFine ? undefined : "Another input has this name."}
      onChange={({ target }) => setText(target.value)}
      onBlur={() => (text !== name && isFine ? onRename(text) : setText(name))}
    />
  )
}
