/** Fields for an object, from its JSON Schema (`/v1/schema/workflow.json`). */

import { Plus, X } from "lucide-react"
import { useId } from "react"
import type { Json } from "../../../api"
import { words } from "../../../format"
import { isLongNumber, textOf } from "../../../json"
import { JsonField, LinesField, NumberInput } from "../../../parts/Fields"
import { TextArea } from "../../../parts/TextArea"

export interface Schema {
  type?: string | string[]
  enum?: Json[]
  anyOf?: Schema[]
  $ref?: string
  properties?: Record<string, Schema>
  items?: Schema
  required?: string[]
  description?: string
  contentMediaType?: string
  examples?: Json[]
  default?: Json
}

type Values = Record<string, Json>

interface SchemaFormProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
  problems?: { field: string; message: string }[]
  skip?: string[]
}

export function SchemaForm({ schema, value, onChange, problems = [], skip = [] }: SchemaFormProps) {
  const fields = Object.entries(schema.properties ?? {}).filter(([name]) => !skip.includes(name))
  const isRequired = (name: string) => !!schema.required?.includes(name)
  fields.sort(([a], [b]) => Number(isRequired(b)) - Number(isRequired(a)))
  return fields.map(([name, field]) => (
    <Field
      key={name}
      name={name}
      schema={field}
      isRequired={isRequired(name)}
      value={value[name]}
      problem={problems.find((one) => one.field === name)?.message}
      onChange={(next) => {
        const { [name]: _, ...others } = value
        onChange(next === undefined ? others : { ...others, [name]: next })
      }}
    />
  ))
}

interface FieldProps {
  name: string
  schema: Schema
  isRequired: boolean
  value: Json | undefined
  problem: string | undefined
  onChange: (value: Json | undefined) => void
}

/** Texts that people write and paste in many lines; the others usually have one. */
const LONG = /text|message|body|content|prompt|template|description|query|code|script/

/** A number where texts stand too, as in durations: 30 is half a minute, while "30" would be 30 ms. */
const valueOf = (text: string, before: Json | undefined): Json =>
  /^\d/.test(text) && String(Number(text)) === text && !(typeof before === "string" && /^\d+$/.test(before))
    ? Number(text)
    : text

/** A field may be a value or a template: its own form is what counts. */
const plain = (schema: Schema) => schema.anyOf?.find(({ $ref, type }) => !$ref && type !== "null") ?? schema

function Field({ name, schema, isRequired, value, problem, onChange }: FieldProps) {
  const id = useId()
  const own = plain(schema)
  const types = new Set([own.type ?? []].flat())
  const label = `${words(name)}${isRequired ? " *" : ""}`
  const hint =
    schema.description ??
    own.description ??
    (own.default !== undefined ? `default ${JSON.stringify(own.default)}` : "")
  const frame = (control: React.ReactNode) => (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      {control}
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem ?? hint}
      </small>
    </div>
  )
  const about = { id, "aria-describedby": `${id}-hint`, "aria-invalid": !!problem }
  const isTemplate = typeof value === "string" && value.includes("{{")

  if (own.enum && !isTemplate)
    return frame(
      <select
        {...about}
        value={value === undefined || value === null ? "" : String(value)}
        onChange={({ target }) => onChange(target.value || undefined)}
      >
        <option value="">{isRequired ? "choose…" : "not given"}</option>
        {own.enum
          .filter((one) => one !== null)
          .map((one) => (
            <option key={String(one)}>{String(one)}</option>
          ))}
      </select>,
    )
  if (types.has("boolean") && !isTemplate)
    return frame(
      <select
        {...about}
        value={typeof value === "boolean" ? String(value) : ""}
        onChange={({ target }) => onChange(target.value ? target.value === "true" : undefined)}
      >
        <option value="">not given</option>
        <option>true</option>
        <option>false</option>
      </select>,
    )
  const isNumber = types.has("number") || types.has("integer")
  if (types.has("string") && (value === undefined || value === null || typeof value !== "object")) {
    const isCode = !!own.contentMediaType
    return (
      <TextArea
        label={label}
        text={textOf(value)}
        isCode={isCode}
        isLine={!isCode && !LONG.test(name)}
        hasFiles={!isCode && LONG.test(name)}
        placeholder={own.examples ? `${own.examples[0]}` : ""}
        problem={problem}
        hint={typeof value === "number" ? [hint, "numbers are seconds"].filter(Boolean).join("; ") : hint}
        onText={(text) =>
          onChange(text === "" && !isRequired ? undefined : isNumber ? valueOf(text, value) : text)
        }
      />
    )
  }
  if (isNumber && (value === undefined || value === null || typeof value !== "object" || isLongNumber(value)))
    return (
      <div className="field">
        <label htmlFor={id}>{label}</label>
        <NumberInput id={id} value={value} onChange={onChange} hint={hint} problem={problem} isDefinition />
      </div>
    )
  if (types.has("array") && own.items && plain(own.items).properties)
    return (
      <List
        label={label}
        items={plain(own.items)}
        value={Array.isArray(value) ? value : []}
        onChange={onChange}
        problem={problem}
      />
    )
  const isList = !Array.isArray(value) || value.every((item) => typeof item === "string")
  if (types.has("array") && own.items && plain(own.items).type === "string" && isList)
    return <LinesField label={label} value={value} onChange={onChange} hint={hint} problem={problem} />
  if (own.properties)
    return (
      <fieldset>
        <legend>{label}</legend>
        <SchemaForm
          schema={own}
          value={(value as Values) ?? {}}
          onChange={(next) => onChange(Object.keys(next).length ? next : undefined)}
        />
      </fieldset>
    )
  return (
    <JsonField
      label={label}
      value={value}
      rows={2}
      isDefinition
      isStructure={types.size > 0}
      hint={hint || "a value in JSON"}
      problem={problem}
      onChange={onChange}
    />
  )
}

interface ListProps {
  label: string
  items: Schema
  value: Json[]
  problem: string | undefined
  onChange: (value: Json[]) => void
}

function List({ label, items, value, problem, onChange }: ListProps) {
  return (
    <fieldset>
      <legend>{label}</legend>
      {problem && <small className="bad">{problem}</small>}
      {value.map((item, place) => (
        <div key={place} className="item">
          <button
            className="icon quiet"
            aria-label={`Remove number ${place + 1}`}
            onClick={() => onChange(value.toSpliced(place, 1))}
          >
            <X size={13} />
          </button>
          <SchemaForm
            schema={items}
            value={(item as Values) ?? {}}
            onChange={(next) => onChange(value.with(place, next))}
          />
        </div>
      ))}
      <button onClick={() => onChange([...value, {}])}>
        <Plus size={13} aria-hidden="true" /> Add
      </button>
    </fieldset>
  )
}
