/** The fields that give a trigger's workflow its inputs: one for each declared input, and a JSON field for the rest. */

import { type ReactNode, useState } from "react"
import type { Definition, Json } from "../api"
import { InputField, inputsOf, JsonField, LanguageVersionContext } from "../components/fields/Fields"
import { withField } from "../packages/api"
import { renderInlineCode } from "../components/inlineCode"

interface InputMappingProps {
  /** The definition of the workflow. */
  definition: Definition
  inputs: Record<string, Json>
  onChange: (inputs: Record<string, Json>) => void
  /** Whether required inputs may be left empty, because the trigger then supplies them. */
  isOptional?: boolean
  hint: ReactNode
  problem?: string
}

export function InputMapping({ definition, inputs, onChange, isOptional, hint, problem }: InputMappingProps) {
  const declared = inputsOf(definition)
  const isDeclared = (name: string) => declared.some(([known]) => known === name)
  const [rest, setRest] = useState<Json | undefined>(() => {
    const found = Object.entries(inputs).filter(([name]) => !isDeclared(name))
    return found.length ? Object.fromEntries(found) : undefined
  })
  const [hasRest] = useState(!declared.length || rest !== undefined)
  return (
    <fieldset>
      <legend>Inputs</legend>
      <LanguageVersionContext value={definition.language === 2 ? 2 : 1}>
        {declared.map(([name, declaration]) => (
          <InputField
            key={name}
            name={name}
            declaration={isOptional ? { ...declaration, required: false } : declaration}
            value={inputs[name]}
            onChange={(value) => onChange(withField(inputs, name, value))}
            isDefinition
            hasTemplates
          />
        ))}
        {hasRest && (
          <JsonField
            label={declared.length ? "Other inputs (JSON)" : "Inputs (JSON)"}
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
      <small className={problem ? "bad" : ""}>{problem ? renderInlineCode(problem) : hint}</small>
    </fieldset>
  )
}
