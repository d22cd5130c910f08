/** Form fields for JSON values, lists, numbers, and each type of declared input. */

import { createContext, useContext, useEffect, useId, useRef, useState } from "react"
import type { Definition, InputDeclaration, Json } from "../../api"
import { brief } from "../../format"
import { findRoundedInteger, fromJson, isLongNumber, isStored, textOf } from "../../json"
import { SingleChoiceField, MultiChoiceField } from "./ChoiceFields"
import "../fields.css"
import { FileField } from "./FileField"
import { DateTimeField } from "./DateTimeField"
import { FileAbbreviator } from "./fileAbbreviator"
import { TextField } from "./SimpleFields"
import { TextArea } from "./TextArea"
import { renderInlineCode } from "../inlineCode"

/** Parse JSON, or return undefined if it is invalid. */
function tryParseJson(text: string): Json | undefined {
  try {
    return fromJson(text)
  } catch {
    return undefined
  }
}

function jsonErrorOf(text: string): string {
  try {
    if (text.trim()) fromJson(text)
    return ""
  } catch (error) {
    const [, line, column] = /line (\d+) column (\d+)/.exec((error as Error).message) ?? []
    return `Invalid JSON${line ? ` at line ${line}, column ${column}` : ""}. Strings need double quotes.`
  }
}

/** The language version of the workflow that receives the values. It determines which numbers lose precision. */
export const LanguageVersionContext = createContext(2)

const describeRounding = (changed: ReturnType<typeof findRoundedInteger>) =>
  changed &&
  `${changed[0]} has too many digits, and will be rounded to ${changed[1]}. Put it in double quotes to pass it as a string.`

/**
 * Return whether the value wraps incomplete JSON that the user is typing. The definition retains the text, but
 * cannot be saved with it.
 */
export const isUnfinished = (value: Json | undefined): value is { $unfinished: string } =>
  typeof value === "object" &&
  value !== null &&
  !Array.isArray(value) &&
  typeof value.$unfinished === "string"

/** Return whether the text is a plain string rather than an attempt at JSON: `20s`, `Dear Ann`, `{{ inputs.name }}`. */
const isPlain = (text: string) => /^\s*(\{\{|[^\s{["])/.test(text) && tryParseJson(text) === undefined

const toFieldText = (value: Json | undefined) =>
  value === undefined
    ? ""
    : isUnfinished(value)
      ? value.$unfinished
      : typeof value === "string" && isPlain(value)
        ? value
        : JSON.stringify(value, null, 2)

interface JsonFieldProps {
  label: string
  value: Json | undefined
  /** Receives undefined if the text is empty or, outside a definition, invalid JSON. */
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  refused?: string
  rows?: number
  required?: boolean
  placeholder?: string
  /**
   * Whether the value is part of a definition. If so, it is never uploaded, and may be a template or incomplete
   * JSON.
   */
  isDefinition?: boolean
  /** Whether the value must be an array or an object. */
  isStructure?: boolean
}

/** A text area for a JSON value. Plain strings need no quotes. */
export function JsonField(props: JsonFieldProps) {
  const { value, onChange, isDefinition, isStructure, rows = 4, ...others } = props
  const languageVersion = useContext(LanguageVersionContext)
  const [files] = useState(() => new FileAbbreviator())
  const [text, setText] = useState(() => toFieldText(files.shorten(value)))
  const [lastValue, setLastValue] = useState(value)
  if (value !== lastValue) {
    setLastValue(value) // Changed externally, such as by an undo.
    setText(toFieldText(files.shorten(value)))
  }
  const isText = (given: string) => isPlain(given) && (!isStructure || (isDefinition && given.includes("{{")))
  const read = (given: string): Json | undefined => {
    if (!given.trim()) return undefined
    if (isText(given)) return given
    const found = files.restore(tryParseJson(given))
    return found === undefined && isDefinition ? { $unfinished: given } : found
  }
  const put = (next: string, stored?: Json) => {
    const found = stored ?? read(next)
    setText(next)
    setLastValue(found)
    onChange(found)
  }
  return (
    <TextArea
      {...others}
      text={text}
      onText={put}
      rows={rows}
      type="application/json"
      isCode
      hasFiles
      onStored={isDefinition ? undefined : (stored) => put("", stored)}
      takesBytes={!isStructure && languageVersion === 2}
      problem={isText(text) ? others.problem : jsonErrorOf(text) || files.findError(text) || others.problem}
      hint={isText(text) && !text.includes("{{") ? "Treated as a string" : others.hint}
      warning={describeRounding(findRoundedInteger(text, languageVersion))}
    />
  )
}

interface LinesFieldProps {
  label: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  refused?: string
  required?: boolean
}

export function linesOf(text: string): Json | undefined {
  const lines = text.split(/\r?\n/).filter((line) => line.trim()) // Dropped files may use CRLF.
  const isTemplate = lines.length === 1 && /^\s*\{\{.*\}\}\s*$/.test(text)
  return isTemplate ? text : lines.length ? lines : undefined
}

/** A field for a list of strings, entered one per line or as a single template. */
export function LinesField({ value, onChange, hint, ...others }: LinesFieldProps) {
  const shown = () => (Array.isArray(value) ? value.map(textOf).join("\n") : textOf(value))
  const [text, setText] = useState(shown)
  const [lastValue, setLastValue] = useState(value)
  if (value !== lastValue) {
    setLastValue(value)
    setText(shown())
  }
  const put = (next: string) => {
    const found = linesOf(next)
    setText(next)
    setLastValue(found)
    onChange(found)
  }
  const fullHint = [hint, "one per line"].filter(Boolean).join("; ")
  return <TextArea {...others} text={text} onText={put} rows={2} hint={fullHint} />
}

/** Parse a number without losing digits. Text that is not a number is returned unchanged. */
export function numberOf(text: string): Json | undefined {
  const found = text.trim()
  if (!found) return undefined
  const value = tryParseJson(found)
  if (typeof value === "number" || isLongNumber(value)) return value
  return Number.isFinite(Number(found)) ? Number(found) : text
}

interface NumberFieldProps {
  id: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  required?: boolean
  placeholder?: string
  /** Whether a template is allowed instead of a number. */
  isDefinition?: boolean
}

/**
 * A text input for numbers. With `type="number"`, browsers would round the value, change it on scroll, and hide
 * invalid text.
 */
export function NumberInput({
  id,
  value,
  onChange,
  hint,
  problem,
  isDefinition,
  ...others
}: NumberFieldProps) {
  const field = useRef<HTMLInputElement>(null)
  const languageVersion = useContext(LanguageVersionContext)
  const [text, setText] = useState(() => textOf(value))
  const [lastValue, setLastValue] = useState(value)
  if (value !== lastValue) {
    setLastValue(value)
    setText(textOf(value))
  }
  const isWrong = typeof numberOf(text) === "string" && !(isDefinition && text.includes("{{"))
  const errorMessage = isWrong ? "Enter a number, such as 4.5." : problem
  const warning = describeRounding(findRoundedInteger(text, languageVersion))
  useEffect(() => field.current?.setCustomValidity(isWrong ? errorMessage! : ""), [isWrong, errorMessage])
  return (
    <>
      <input
        {...others}
        ref={field}
        id={id}
        inputMode="decimal"
        autoComplete="off"
        value={text}
        aria-invalid={!!errorMessage}
        aria-describedby={`${id}-hint`}
        onChange={({ target }) => {
          const next = numberOf(target.value)
          setText(target.value)
          setLastValue(next)
          onChange(next)
        }}
      />
      <small id={`${id}-hint`} className={errorMessage ? "bad" : warning ? "wait" : ""}>
        {errorMessage ? renderInlineCode(errorMessage) : warning || hint}
      </small>
    </>
  )
}

/** Return a workflow's declared inputs. A bare `amount:` in YAML is null, and becomes an empty declaration. */
export const inputsOf = ({ inputs }: Definition) =>
  Object.entries(inputs ?? {}).map(([name, declaration]): [string, InputDeclaration] => [
    name,
    declaration ?? {},
  ])

interface InputFieldProps {
  name: string
  declaration: InputDeclaration
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  /** An error from the node. It does not block resubmitting the form. */
  problem?: string
  isDefinition?: boolean
  /** Whether a template is allowed instead of a value of any type. */
  hasTemplates?: boolean
}

const isTemplate = (value: Json | undefined) => typeof value === "string" && value.includes("{{")

/** Return "" for anything but a string, because an imported file can contain any value. */
const onlyText = (value: unknown) => (typeof value === "string" ? value : "")

export const titleOf = ({ title, label }: InputDeclaration) => onlyText(title) || onlyText(label)

/** Renders the field that suits a declared workflow input or form field. If it is left empty, the default applies. */
export function InputField(props: InputFieldProps) {
  const { name, declaration, value, onChange, problem, isDefinition, hasTemplates } = props
  const id = useId()
  const { format, required, default: preset } = declaration
  const type = format ? "string" : declaration.type
  const choices =
    Array.isArray(declaration.choices) && declaration.choices.length ? declaration.choices : null
  const description = onlyText(declaration.description)
  const hint = [
    description,
    preset !== undefined &&
      `default ${typeof preset === "string" ? JSON.stringify(preset) : brief(preset, 200)}`,
  ]
    .filter(Boolean)
    .join("; ")
  const about = {
    label: `${titleOf(declaration) || name}${required ? " *" : ""}`,
    required: required && preset === undefined,
    hint,
  }
  const field = { ...about, value, onChange, problem }
  const text = {
    ...about,
    problem,
    value: textOf(value),
    onText: (next: string) => onChange(next || undefined),
  }
  const placeholder = textOf(preset)
  const isDated = format === "date" || format === "datetime"
  if (hasTemplates && type === "string" && (choices || isDated)) {
    const example = format === "date" ? "2026-01-31" : isDated ? "2026-01-31T12:00:00+01:00" : ""
    return <TextField {...text} options={choices?.map(textOf)} placeholder={placeholder || example} />
  }
  if ((choices || type === "boolean") && !isTemplate(value)) {
    const Choice = type === "array" ? MultiChoiceField : SingleChoiceField
    return <Choice {...field} choices={choices ?? [true, false]} preset={preset} hint={description} />
  }
  if (format === "date") return <TextField {...text} type="date" max="9999-12-31" />
  if (format === "datetime") return <DateTimeField {...field} />
  if (type === "string")
    return (
      <TextArea
        {...about}
        placeholder={placeholder}
        text={onlyText(value)}
        onText={text.onText}
        onStored={isDefinition ? undefined : onChange}
        storedAs={isStored(value) ? brief(value) : undefined}
        refused={problem}
        rows={format === "lines" ? 4 : 1}
        hasFiles
      />
    )
  if (type === "bytes" && !isTemplate(value)) return <FileField {...field} isDefinition={isDefinition} />
  if (type === "number")
    return (
      <div className="field">
        <label htmlFor={id}>{about.label}</label>
        <NumberInput
          id={id}
          value={value}
          onChange={onChange}
          hint={hint}
          problem={problem}
          required={about.required}
          placeholder={placeholder}
          isDefinition={hasTemplates}
        />
      </div>
    )
  return (
    <JsonField
      {...about}
      value={value}
      onChange={onChange}
      hint={hint || "A JSON value"}
      refused={problem}
      rows={2}
      isDefinition={isDefinition}
      isStructure={type === "array" || type === "object"}
    />
  )
}
