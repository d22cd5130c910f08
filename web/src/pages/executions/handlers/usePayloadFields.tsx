/** The fields for the payload of a handler, which follow its type. */

import { useState } from "react"
import type { Json } from "../../../api"
import type { Handler } from "../../../code/handlers"
import { InputField, JsonField } from "../../../components/fields/Fields"
import { CheckField } from "../../../components/fields/SimpleFields"

/** Return the payload that has been entered, and the fields. */
export function usePayloadFields({ parameter, declaration, fields }: Handler) {
  const [whole, setWhole] = useState<Json>()
  const [values, setValues] = useState<Record<string, Json | undefined>>({})
  const [json, setJson] = useState<{ value: Json | undefined }>()
  const valueOf = (name: string) => (Object.hasOwn(values, name) ? values[name] : undefined)
  const isOmitted = !declaration.required && Object.values(values).every((value) => value === undefined)
  const entries = fields?.flatMap(({ name, isNullIfEmpty }) =>
    valueOf(name) === undefined && !isNullIfEmpty ? [] : [[name, valueOf(name) ?? null] as const],
  )
  const entered = entries && !isOmitted ? Object.fromEntries(entries) : whole
  const inputs = json ? (
    <JsonField
      label={parameter}
      value={json.value}
      onChange={(value) => setJson({ value })}
      placeholder="null"
    />
  ) : fields ? (
    fields.map(({ name, declaration }) => (
      <InputField
        key={name}
        name={name}
        declaration={isOmitted ? { ...declaration, required: false } : declaration}
        value={valueOf(name)}
        onChange={(value) => setValues({ ...values, [name]: value })}
      />
    ))
  ) : (
    <InputField name={parameter} declaration={declaration} value={whole} onChange={setWhole} />
  )
  const view = parameter && (
    <>
      {inputs}
      {(declaration.type || declaration.choices) && (
        <CheckField
          label="Edit as JSON"
          value={!!json}
          onChange={(isJson) => setJson(isJson ? { value: entered } : undefined)}
        />
      )}
    </>
  )
  return [(json ? json.value : entered) ?? null, view] as const
}
