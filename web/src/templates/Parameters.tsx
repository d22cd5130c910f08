/** The fields for a template's parameters. An empty field uses the template's own value. */

import type { Json } from "../api"
import { ConnectionField } from "../connections/ConnectionField"
import { brief } from "../format"
import { textOf } from "../json"
import { type Schema, withField } from "../packages/api"
import { Setting } from "../packages/Settings"
import type { ParameterValues, Parameter } from "./types"

interface ParametersProps {
  parameters: Parameter[]
  answers: ParameterValues
  onChange: (answers: ParameterValues, name: string) => void
  fieldErrors: ReadonlyMap<string, string>
}

export function Parameters({ parameters, answers, onChange, fieldErrors }: ParametersProps) {
  const field = (parameter: Parameter) => {
    const { name, required, connection } = parameter
    const title = parameter.title || name
    const value = Object.hasOwn(answers, name) ? answers[name] : undefined
    const common = {
      problem: fieldErrors.get(name),
      onChange: (next: Json | undefined) => onChange(withField(answers, name, next), name),
    }
    return connection && connection !== "*" ? (
      <ConnectionField
        key={name}
        {...common}
        label={title}
        type={connection}
        value={textOf(value ?? parameter.default)}
        hint={parameter.description || `Select or create a connection of type ${connection}.`}
        required
      />
    ) : (
      <Setting
        key={name}
        {...common}
        {...{ name, title, value, required }}
        schema={formSchemaOf(parameter)}
      />
    )
  }
  return <div className="settings">{parameters.map(field)}</div>
}

/**
 * Return the part of a parameter's schema that the form needs. The server validates against the full schema.
 *
 * No parameter is shown as a secret, because the values are stored in plain text.
 */
function formSchemaOf({ schema, description, example, ...parameter }: Parameter): Schema {
  return {
    type: schema.type,
    enum: Array.isArray(schema.enum) ? schema.enum : undefined,
    items: { type: schema.items?.type },
    "x-code": schema.format === "code" || schema.format === "expression",
    default: parameter.default,
    description: example === undefined ? description : `${description} For example: ${brief(example)}`.trim(),
  }
}
