/** The expanded row of a declared field: its title, description, choices and default. */

import { ArrowDown, ArrowUp, Trash2 } from "lucide-react"
import { use, useState } from "react"
import type { InputDeclaration, Json } from "../../../api"
import { textOf } from "../../../json"
import { MultiChoiceField } from "../../../components/fields/ChoiceFields"
import { InputField, LanguageVersionContext, titleOf } from "../../../components/fields/Fields"
import { TextField } from "../../../components/fields/SimpleFields"
import { TextArea } from "../../../components/fields/TextArea"
import { DataClassField } from "../ClassificationFields"
import {
  updateDeclaration,
  parseChoices,
  choicesError,
  kindOf,
  takesChoices,
  titleLengthError,
} from "./declarations"
import { renderInlineCode } from "../../../components/inlineCode"

interface DeclarationDetailsProps {
  name: string
  declaration: InputDeclaration
  onChange: (declaration: InputDeclaration) => void
  ports: string[] | undefined
  problems: { key: string; message: string }[]
  mayMove: (by: number) => boolean
  onMove: (by: number) => void
  onRemove: () => void
}

export function DeclarationDetails(props: DeclarationDetailsProps) {
  const { name, declaration, onChange, ports, problems, mayMove, onMove, onRemove } = props
  const level = use(LanguageVersionContext)
  const { type, format, choices, required, required_when } = declaration
  const set = (changes: InputDeclaration) => onChange(updateDeclaration(declaration, changes))
  const hasChoices = (level === 2 && takesChoices(declaration)) || choices !== undefined
  const hasPorts = !!ports?.length && !required
  const shown = ["title", "default", hasChoices && "choices", hasPorts && "required_when"]
  const headOf = (key: string) => key.split(/[.[]/)[0]
  const problemOf = (field: string) => problems.find(({ key }) => headOf(key) === field)?.message
  const title = titleOf(declaration)
  return (
    <div role="group" aria-label={name}>
      {problems
        .filter(({ key }) => !shown.includes(headOf(key)))
        .map(({ key, message }) => (
          <p key={key + message} className="note bad">
            {key} {renderInlineCode(message)}
          </p>
        ))}
      <TextField
        label="Label"
        value={title}
        placeholder={name}
        problem={titleLengthError(title) || problemOf("title")}
        onText={(text) =>
          set({ title: undefined, label: undefined, [level === 2 ? "title" : "label"]: text || undefined })
        }
      />
      <TextArea
        label="Help text"
        text={textOf(declaration.description)}
        onText={(text) => set({ description: text || undefined })}
      />
      {hasChoices && (
        <Choices
          declaration={declaration}
          problem={choicesError(declaration) || problemOf("choices")}
          onChange={(next) => set({ choices: next })}
        />
      )}
      <InputField
        key={kindOf(declaration)}
        name="Default"
        declaration={{ type, format, choices }}
        value={declaration.default}
        problem={problemOf("default")}
        onChange={(value) => set({ default: value })}
        isDefinition
      />
      {!ports && (level === 2 || declaration.class !== undefined) && (
        <DataClassField
          value={declaration.class}
          onChange={(dataClass) => set({ class: dataClass })}
          hint="The value is masked for users who cannot view this class."
        />
      )}
      {hasPorts && (
        <MultiChoiceField
          label="Required when the decision is"
          choices={ports}
          value={[required_when ?? []].flat()}
          problem={problemOf("required_when")}
          onChange={(chosen) => {
            const some = chosen as string[] | undefined
            set({ required_when: some?.length === 1 ? some[0] : some })
          }}
        />
      )}
      <div className="line">
        {([-1, 1] as const).map((by) => (
          <button
            key={by}
            type="button"
            className="icon quiet"
            aria-label={`Move ${name} ${by < 0 ? "up" : "down"}`}
            title={by < 0 ? "Move up" : "Move down"}
            disabled={!mayMove(by)}
            onClick={({ currentTarget }) => {
              const row = currentTarget.closest("tbody")
              const next = by < 0 ? row?.previousElementSibling : row?.nextElementSibling
              next?.querySelector("button")?.focus()
              onMove(by)
            }}
          >
            {by < 0 ? <ArrowUp size={14} /> : <ArrowDown size={14} />}
          </button>
        ))}
        <button type="button" className="quiet danger" aria-label={`Remove ${name}`} onClick={onRemove}>
          <Trash2 size={13} aria-hidden="true" /> Remove
        </button>
      </div>
    </div>
  )
}

interface ChoicesProps {
  declaration: InputDeclaration
  problem: string | undefined
  onChange: (choices: Json[] | undefined) => void
}

function Choices({ declaration, problem, onChange }: ChoicesProps) {
  const { choices, type } = declaration
  const [typed, setTyped] = useState<{ text: string; choices: Json[] | undefined }>()
  const written = Array.isArray(choices) ? choices.map(textOf).join("\n") : textOf(choices ?? undefined)
  return (
    <TextArea
      label="Choices"
      rows={2}
      text={typed && typed.choices === choices ? typed.text : written}
      onText={(text) => {
        const next = parseChoices(text, declaration)
        setTyped({ text, choices: next })
        onChange(next)
      }}
      problem={problem}
      hint={`Enter one per line. ${type === "array" ? "Users can select several." : "Leave empty to allow any value."}`}
    />
  )
}
