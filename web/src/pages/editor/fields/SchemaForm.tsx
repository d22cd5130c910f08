/** Fields for an object, from its JSON Schema (`/v1/schema/workflow.json`). What the schema does not name stays as it is. */

import { Plus, X } from "lucide-react"
import { use, useId, useState } from "react"
import type { Json } from "../../../api"
import { words } from "../../../format"
import { isLongNumber, textOf } from "../../../json"
import { coded, Fold } from "../../../parts/basics"
import { Level, LinesField, linesOf, NumberInput, numberOf } from "../../../parts/Fields"
import { TextArea } from "../../../parts/TextArea"
import { Declarations } from "../inputs/Declarations"
import type { Declared } from "../inputs/declaring"
import { Cases } from "./Cases"
import { Choice } from "./Choice"
import { Others } from "./Others"
import { isObject } from "./paths"
import { StepConnection } from "./StepConnection"
import { type Flaw, flawsLeft, flawsOf, isTemplate, toldFlaws, useShown } from "./typed"
import { ValueField } from "./ValueField"
import { type About, Written } from "./Written"
import "./fields.css"

export interface Schema {
  type?: string | string[]
  enum?: Json[]
  anyOf?: Schema[]
  $ref?: string
  properties?: Record<string, Schema>
  additionalProperties?: Schema | boolean
  items?: Schema
  required?: string[]
  format?: string
  title?: string
  description?: string
  contentMediaType?: string
  examples?: Json[]
  default?: Json
  "x-takes"?: "expression" | "template" | "plain"
  /** Seldom needed: folded away. */
  "x-rare"?: boolean
  /** The values that work, though others are not refused. */
  "x-choices"?: Json[]
  /** The only names that its expression sees. */
  "x-names"?: string[]
  /** Of a Python function: it takes a file; an edge may bring it; it takes fields of any name. */
  "x-file"?: boolean
  "x-input"?: boolean
  "x-open"?: boolean
  /** Of a package: the other side runs it; it lies in the vault; it names a connection of this type. */
  "x-code"?: boolean
  "x-secret"?: boolean
  "x-connection"?: string
  /** An object that is switched on and off, and what it begins with. */
  "x-begins"?: Record<string, Json>
  /** What its fields beside `properties` are called, where a form lets one add them. */
  "x-others"?: string
  /** Declared fields, of a step that has these ports. */
  "x-ports"?: string[]
}

type Values = Record<string, Json>

interface SchemaFormProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
  flaws?: Flaw[]
  skip?: string[]
  /** Of an object within the step's data: the field that it is in, and whether that takes templates. */
  within?: { field: string; hasTemplates: boolean }
}

export function SchemaForm({ schema, value, onChange, flaws = [], skip = [], within }: SchemaFormProps) {
  const fields = Object.entries(schema.properties ?? {}).filter(([name]) => !skip.includes(name))
  const isRequired = (name: string) => !!schema.required?.includes(name)
  const rank = (name: string) =>
    name === "connection"
      ? -1
      : isRequired(name)
        ? 0
        : schema.anyOf?.some(({ required }) => required?.includes(name))
          ? 1
          : 2
  fields.sort(([a], [b]) => rank(a) - rank(b))
  // What is set when the form opens is not hidden, and no field moves while one types in it.
  const [wasSet] = useState(() => new Set(Object.keys(value).filter((name) => value[name] !== null)))
  const rare = fields.filter(([name, field]) => field["x-rare"] && !isRequired(name) && !wasSet.has(name))
  const shown = ([name, field]: [string, Schema]) => (
    <Field
      key={name}
      name={name}
      schema={field}
      within={within}
      isRequired={isRequired(name)}
      value={value[name]}
      flaws={flawsOf(flaws, name)}
      onChange={(next) => {
        const { [name]: _, ...others } = value
        onChange(next === undefined ? others : { ...value, [name]: next })
      }}
    />
  )
  const wrong = rare.filter(([name]) => flawsOf(flaws, name).length).map(([name]) => words(name))
  return (
    <>
      {fields.filter((one) => !rare.includes(one)).map(shown)}
      <Others {...{ schema, value, onChange, flaws }} />
      {rare.length > 0 && (
        <Fold
          title={
            <>
              More
              <small className={wrong.length ? "bad rare" : "rare"}>
                {wrong.length
                  ? `look at ${wrong.join(", ")}`
                  : rare.map(([name]) => words(name.replace(/_s$/, ""))).join(", ")}
              </small>
            </>
          }
        >
          {rare.map(shown)}
        </Fold>
      )}
    </>
  )
}

interface FieldProps extends Pick<SchemaFormProps, "within"> {
  name: string
  schema: Schema
  isRequired: boolean
  value: Json | undefined
  flaws: Flaw[]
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

const typesOf = (schema: Schema) => new Set([schema.type ?? []].flat().filter((type) => type !== "null"))

function takenBy(schema: Schema, level: number, within: FieldProps["within"]) {
  if (schema["x-takes"]) return schema["x-takes"]
  if (plain(schema).contentMediaType) return "expression"
  const isOpen =
    schema.anyOf?.some(({ $ref }) => $ref?.endsWith("/template")) || !(schema.type || schema.enum)
  return level === 2 && (within ? within.hasTemplates : isOpen) ? "template" : "plain"
}

function Field({ name, schema, within, isRequired, value, flaws, onChange }: FieldProps) {
  const id = useId()
  const own = plain(schema)
  const types = typesOf(own)
  const takes = takenBy(schema, use(Level), within)
  const hasTemplates = takes === "template"
  const preset = schema.default ?? own.default
  const example = (schema.examples ?? own.examples)?.[0]
  const told = schema.description ?? own.description ?? ""
  const hintWith = (more: string) => (told || more ? coded([told, more].filter(Boolean).join(" ")) : "")
  const about = {
    label: `${schema.title ?? words(name)}${isRequired ? " *" : ""}`,
    field: within?.field ?? name,
    hint: hintWith(""),
    placeholder: textOf(preset) || (example === undefined ? "" : `such as ${textOf(example)}`),
  }
  const { label, hint, field } = about
  const problem = toldFlaws(flaws) || undefined
  const isSimple = value === undefined || value === null || typeof value !== "object" || isLongNumber(value)
  const isNumber = types.has("number") || types.has("integer")
  const choices = types.has("boolean") ? [true, false] : (own.enum ?? schema["x-choices"] ?? own["x-choices"])
  const items = own.items && plain(own.items)

  if (schema["x-ports"] && (isObject(value) || value === undefined || value === null)) {
    const left = toldFlaws(
      flawsLeft(
        flaws,
        Object.keys(value ?? {}).map((key) => [key]),
      ),
    )
    return (
      <div className="field" role="group" aria-labelledby={id}>
        <div className="head" id={id}>
          {label}
        </div>
        <Declarations
          value={(value ?? undefined) as Declared | undefined}
          onChange={(next) => onChange(next as Json | undefined)}
          ports={schema["x-ports"]}
          problems={flaws}
        />
        <small className={left ? "bad" : ""}>{left || hint}</small>
      </div>
    )
  }
  if (schema["x-connection"] && isSimple)
    return (
      <StepConnection
        {...about}
        {...{ isRequired, hasTemplates, problem, value, onChange }}
        type={schema["x-connection"]}
      />
    )
  if (choices && isSimple)
    return <Choice {...about} {...{ choices, preset, isRequired, hasTemplates, problem, value, onChange }} />
  if (types.has("string") && isSimple) {
    const isLong = takes !== "expression" && LONG.test(name)
    const text = {
      ...about,
      problem,
      text: textOf(value),
      isLine: takes === "expression" ? !!schema["x-names"] : !isLong,
      hasFiles: isLong,
      hint:
        isNumber && name !== "version" && typeof value === "number" ? hintWith("A number is seconds.") : hint,
      onText: (next: string) =>
        onChange(next === "" && !isRequired ? undefined : isNumber ? valueOf(next, value) : next),
    }
    if (schema["x-code"])
      return (
        <TextArea
          {...text}
          hint={hintWith(/template/.test(told) ? "" : "It takes no templates.")}
          isLine={false}
          rows={3}
          isCode
          hasFiles
        />
      )
    if (takes === "plain") return <TextArea {...text} />
    return <Written {...text} syntax={takes} isWhole={isNumber} only={schema["x-names"]} />
  }
  if (isNumber && isSimple)
    return hasTemplates ? (
      <Typed {...about} {...{ problem, value, onChange }} read={numberOf} isNumber />
    ) : (
      <div className="field">
        <label htmlFor={id}>{label}</label>
        <NumberInput
          {...{ id, value, onChange, problem }}
          hint={told.replaceAll("`", "")}
          placeholder={about.placeholder}
          isDefinition
        />
      </div>
    )
  const isListOf = (fits: (item: Json) => boolean) =>
    value === undefined || value === null || (Array.isArray(value) && value.every(fits))
  if (items?.properties?.when && isListOf(isObject))
    return <Cases {...about} {...{ flaws, onChange }} value={(value as Values[]) ?? []} />
  if (items?.properties && isListOf(isObject))
    return (
      <List
        {...{ label, items, flaws, onChange }}
        within={{ field, hasTemplates }}
        value={(value as Values[]) ?? []}
      />
    )
  if (
    items &&
    typesOf(items).has("string") &&
    !items["x-code"] && // each may have several lines
    (isTemplate(value) || isListOf((item) => typeof item === "string"))
  ) {
    const lines = { label, value, onChange, problem }
    return hasTemplates ? (
      <Typed {...about} {...lines} hint={hintWith("One in each line.")} read={linesOf} />
    ) : (
      <LinesField {...lines} hint={told.replaceAll("`", "").replace(/\.$/, "")} />
    )
  }
  if (own.properties && (isObject(value) || value === undefined || value === null)) {
    const begins = schema["x-begins"]
    const left = toldFlaws(
      flawsLeft(
        flaws,
        Object.keys({ ...own.properties, ...(own["x-others"] && value) }).map((key) => [key]),
      ),
    )
    const isOn = !begins || !!value
    return (
      <fieldset className={isOn ? "" : "is-off"}>
        <legend>
          {begins ? (
            <label>
              <input type="checkbox" checked={isOn} onChange={() => onChange(isOn ? undefined : begins)} />{" "}
              {label}
            </label>
          ) : (
            label
          )}
        </legend>
        {(left || hint) && <small className={left ? "bad" : ""}>{left || hint}</small>}
        {isOn && (
          <SchemaForm
            schema={own}
            within={{ field, hasTemplates }}
            value={value ?? {}}
            flaws={flaws}
            onChange={(next) => onChange(begins || Object.keys(next).length ? next : undefined)}
          />
        )}
      </fieldset>
    )
  }
  const each = typeof own.additionalProperties === "object" ? plain(own.additionalProperties) : {}
  return (
    <ValueField
      {...about}
      {...{ value, onChange, flaws, hasTemplates }}
      only={
        types.size !== 1
          ? undefined
          : types.has("object")
            ? "object"
            : types.has("array")
              ? "array"
              : undefined
      }
      holds={{
        isText: each.type === "string" || items?.["x-code"] || name === "headers",
        choices: each.enum?.map(String),
      }}
    />
  )
}

interface TypedProps extends About {
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  read: (text: string) => Json | undefined
  /** Else texts, one in each line. */
  isNumber?: boolean
}

/** A number, or a list of texts, in whose place a template may stand. */
function Typed({ value, onChange, read, isNumber, problem, ...about }: TypedProps) {
  const [text, setText] = useShown(value, (one) =>
    Array.isArray(one) ? one.map(textOf).join("\n") : textOf(one),
  )
  const isWrong = isNumber && typeof value === "string" && !value.includes("{")
  return (
    <Written
      {...about}
      text={text}
      onText={(next) => {
        const found = read(next)
        setText(next, found)
        onChange(found)
      }}
      syntax="template"
      isLine={isNumber}
      isWhole={isNumber}
      placeholder={isNumber ? about.placeholder : ""}
      problem={isWrong ? "This is no number. Decimals have a point: 4.5" : problem}
    />
  )
}

interface ListProps extends Pick<FieldProps, "within" | "flaws" | "onChange"> {
  label: string
  items: Schema
  value: Values[]
}

function List({ label, items, within, value, flaws, onChange }: ListProps) {
  const problem = toldFlaws(flaws)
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
            within={within}
            value={item}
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
