/** A field for any value that needs no JSON syntax. Scalars are typed directly, and objects and arrays as rows. */

import { Plus, X } from "lucide-react"
import { type ReactNode, use, useId, useRef, useState } from "react"
import type { Json } from "../../../api"
import { findRoundedInteger, isFile } from "../../../json"
import { renderInlineCode } from "../../../components/inlineCode"
import { isUnfinished, LanguageVersionContext } from "../../../components/fields/Fields"
import { FileAbbreviator } from "../../../components/fields/fileAbbreviator"
import { isObject, type Path, pathText } from "./paths"
import {
  convertToKind,
  type FieldError,
  remainingErrors,
  errorsAt,
  isTemplate,
  type ValueKind,
  kindOf,
  VALUE_KINDS,
  looksLikeJson,
  formatFieldText,
  formatErrors,
  useDisplayState,
  parseFieldText,
} from "./fieldValues"
import { type CommonFieldProps, onPathDropped, ExpressionField } from "./ExpressionField"

/** Values with more rows or deeper nesting are edited as JSON. */
const ROWS_MAX = 100
const DEPTH_MAX = 3

/** Restrictions on the values of rows. */
export interface RowValueOptions {
  isText?: boolean
  choices?: string[]
}

interface ValueFieldProps extends Omit<CommonFieldProps, "problem"> {
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  fieldErrors: FieldError[]
  hasTemplates: boolean
  /** The only kind of value that is allowed, apart from a template that evaluates to it. */
  only?: "object" | "array" | "text"
  holds?: RowValueOptions
  /** The nesting depth of this field's row. */
  depth?: number
}

export function ValueField(props: ValueFieldProps) {
  const { value, onChange, fieldErrors, hasTemplates, only, holds, depth = 0, ...common } = props
  const id = useId()
  const level = use(LanguageVersionContext)
  const [files] = useState(() => new FileAbbreviator())
  const fitsRows = (one: Json | undefined) =>
    one === undefined || one === null
      ? only === "object" || only === "array"
      : (Array.isArray(one) || (isObject(one) && !isUnfinished(one) && !isFile(one))) &&
        Object.keys(one).length <= ROWS_MAX &&
        depth < DEPTH_MAX
  const show = (one: Json | undefined) => ({
    text: only && one === null ? "" : formatFieldText(files.shorten(one)),
    /** Whether the value remains a string even if it looks like another type. */
    isText:
      only === "text" ||
      (!only && typeof one === "string" && (looksLikeJson(one) || parseFieldText(one) !== one)),
    isRows: fitsRows(one),
    /** Whether the value started as JSON, as opposed to text that has come to look like JSON. */
    isJson: typeof one === "object" && kindOf(one) !== "number" && one !== null,
  })
  const [shown, setShown] = useDisplayState(value, show)
  const put = (next: Json | undefined, changes: Partial<typeof shown> = {}) => {
    setShown({ ...show(next), ...changes }, next)
    onChange(next)
  }
  const isStructure = only === "object" || only === "array"

  const read = (text: string): Json | undefined => {
    if (!(isStructure ? text.trim() : text)) return depth ? "" : undefined
    if (shown.isText) return text
    const found = parseFieldText(isStructure ? text.trim() : text)
    if (typeof found !== "string") return files.restore(found)
    // In a row, "[urgent] call" is a string. Elsewhere it is treated as incomplete JSON.
    const isPartialJson = looksLikeJson(text) ? !depth || shown.isJson : isStructure && !isTemplate(text)
    return isPartialJson ? { $unfinished: text } : text
  }

  const kind = shown.isText ? "text" : kindOf(value)
  const canSwitch = fitsRows(value)
  const tools = (
    <>
      {(shown.isRows || canSwitch || isStructure) && (
        <button
          type="button"
          className="link"
          disabled={!shown.isRows && !canSwitch}
          title={hasTemplates && shown.isRows ? "Enter JSON, or one template for the whole value" : undefined}
          onClick={() => setShown({ ...show(value), isRows: !shown.isRows }, value)}
        >
          {shown.isRows ? "Edit as JSON" : "Edit as rows"}
        </button>
      )}
      {!only && (
        <select
          className="kind"
          aria-label="Value type"
          title={`Type of ${common.label}`}
          value={kind}
          onChange={({ target }) =>
            put(convertToKind(value, target.value as ValueKind), { isText: target.value === "text" })
          }
        >
          {VALUE_KINDS.map((one) => (
            <option key={one} value={one}>
              {one === "text" && isTemplate(value) ? "template" : one}
            </option>
          ))}
        </select>
      )}
      {common.tools}
    </>
  )

  if (shown.isRows) {
    const parts = Array.isArray(value) ? [...value.entries()] : Object.entries(value ?? {})
    const problem = formatErrors(remainingErrors(fieldErrors, parts))
    return (
      <div className={common.head ? "field entry" : "field"} role="group" aria-labelledby={`${id}-label`}>
        <div className="head">
          <span id={`${id}-label`} className={common.head ? "unseen" : ""}>
            {common.label}
          </span>
          {common.head || tools}
        </div>
        <Rows
          of={common.label.replace(/ \*$/, "").replace(/^Value of /, "")}
          field={common.field}
          value={value ?? undefined}
          isArray={Array.isArray(value) || (!value && only === "array")}
          startsWithRow={common.label.endsWith("*") || !only}
          onChange={(next) => put(next, { isRows: true })}
          {...{ fieldErrors, hasTemplates, holds, depth }}
        />
        {common.head && <div className="head tools">{tools}</div>}
        <small className={problem ? "bad" : ""}>{problem ? renderInlineCode(problem) : common.hint}</small>
      </div>
    )
  }

  const isJson = !shown.isText && (kind === "object" || kind === "array") && looksLikeJson(shown.text)
  const changed = !shown.isText && findRoundedInteger(shown.text, level)
  const unfinished = isStructure
    ? `Invalid JSON. Enter a value such as ${only === "array" ? "[1, 2]" : '{"name": "value"}'}${hasTemplates ? ", or a template" : ""}.`
    : "Invalid JSON. Strings need double quotes. To enter plain text, set the type to text."
  return (
    <ExpressionField
      {...common}
      tools={tools}
      text={shown.text}
      onText={(text) =>
        put(read(text), {
          text,
          isText: shown.isText,
          isRows: false,
          isJson: shown.isJson && looksLikeJson(text),
        })
      }
      syntax={!hasTemplates ? "plain" : isJson ? "json" : "template"}
      isLine={depth > 0 && !shown.isJson}
      isWhole={kind !== "text" && !isJson}
      hasFiles={!depth}
      problem={
        isUnfinished(value)
          ? unfinished
          : files.findError(shown.text) || formatErrors(fieldErrors) || undefined
      }
      warning={
        changed &&
        `${changed[0]} has too many digits for a number and is rounded to ${changed[1]}. Set the type to text to preserve it.`
      }
    />
  )
}

interface Row {
  key: number
  /** The name as typed, which may be empty or a duplicate. */
  name: string
  /** The last unique name, under which the value is stored. */
  savedName?: string
  value: Json
  isNew?: boolean
}

interface RowsProps extends Pick<ValueFieldProps, "field" | "fieldErrors" | "hasTemplates" | "holds"> {
  of: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  isArray: boolean
  /** Whether a value is required. If so, an empty object starts with a blank row, and remains without any rows. */
  startsWithRow: boolean
  depth: number
}

let rowNumber = 0

function Rows({
  of,
  field,
  value,
  onChange,
  isArray,
  startsWithRow,
  fieldErrors,
  hasTemplates,
  holds,
  depth,
}: RowsProps) {
  const addButton = useRef<HTMLButtonElement>(null)
  const blank = (): Row => ({ key: ++rowNumber, name: "", value: holds?.choices?.[0] ?? "" })
  const [rows, setRows] = useDisplayState(value, (one): Row[] => {
    const found = Object.entries(one ?? {}).map(([name, part]) => ({
      ...blank(),
      name,
      savedName: name,
      value: part,
    }))
    return found.length || isArray || !startsWithRow ? found : [blank()]
  })
  const current = useRef(rows) // a drop sets a row's name and value with no render in between
  current.current = rows
  const put = (next: Row[]) => {
    const named: Row[] = [...next]
    for (const [index, row] of next.entries())
      if (row.name && !named.some((other) => other.key !== row.key && other.savedName === row.name))
        named[index] = { ...row, savedName: row.name }
    const entries = named.flatMap((row) =>
      row.savedName === undefined ? [] : [[row.savedName, row.value] as const],
    )
    const whole = isArray ? named.map((row) => row.value) : Object.fromEntries(entries)
    const given = startsWithRow || Object.keys(whole).length ? whole : undefined
    setRows((current.current = named), given)
    if (JSON.stringify(given) !== JSON.stringify(value)) onChange(given)
  }
  const change = (key: number, changes: Partial<Row>) =>
    put(current.current.map((row) => (row.key === key ? { ...row, ...changes } : row)))
  const nameOf = (path: Path) => String(path.findLast((key) => typeof key === "string"))
  const dropped = onPathDropped((path) =>
    put([...rows, { ...blank(), name: nameOf(path), value: `{{ ${pathText(path)} }}` }]),
  )

  return (
    <div className="parts" {...(hasTemplates && !holds?.choices && dropped)}>
      {rows.map((row, index) => {
        const rowLabel = isArray ? `${of} ${index + 1}` : row.name || `row ${index + 1}`
        const nameError = isArray
          ? ""
          : row.name && row.name !== row.savedName
            ? "Another row has this name."
            : !row.name &&
                row.savedName !== "" &&
                (row.savedName !== undefined || row.value !== blank().value)
              ? "A name is required."
              : ""
        const own = errorsAt(fieldErrors, isArray ? index : (row.savedName ?? ""), row.value)
        const head = isArray ? (
          <em aria-hidden="true">{index + 1}.</em>
        ) : (
          <input
            className="name"
            aria-label={`Name ${index + 1} in ${of}`}
            aria-invalid={!!nameError}
            placeholder="Name"
            autoComplete="off"
            spellCheck={false}
            autoFocus={row.isNew}
            value={row.name}
            onChange={({ target }) => change(row.key, { name: target.value })}
          />
        )
        const remove = (
          <button
            type="button"
            className="icon quiet"
            aria-label={`Remove row ${index + 1}`}
            title={`Remove ${rowLabel}`}
            onClick={() => {
              put(rows.toSpliced(index, 1))
              addButton.current?.focus()
            }}
          >
            <X size={13} />
          </button>
        )
        const label = `Value of ${rowLabel}`
        const shownErrors = nameError ? [{ path: "", message: nameError }] : own
        return holds?.choices && typeof row.value === "string" && !isTemplate(row.value) ? (
          <SelectRow
            key={row.key}
            {...{ label, head, remove }}
            choices={holds.choices}
            value={row.value}
            problem={formatErrors(shownErrors)}
            onChange={(next) => change(row.key, { value: next })}
          />
        ) : (
          <ValueField
            key={row.key}
            {...{ label, field, head, hasTemplates }}
            tools={remove}
            placeholder={hasTemplates ? "Value or {{ expression }}" : "Value"}
            depth={depth + 1}
            only={holds?.isText && typeof row.value === "string" ? "text" : undefined}
            hasFocus={isArray && row.isNew}
            value={row.value}
            fieldErrors={shownErrors}
            onChange={(next) => change(row.key, { value: next === undefined ? "" : next })}
            onPath={(path) => !row.name && change(row.key, { name: nameOf(path) })}
          />
        )
      })}
      <button
        ref={addButton}
        type="button"
        className="quiet add-row"
        onClick={() => put([...rows, { ...blank(), isNew: true }])}
      >
        <Plus size={13} aria-hidden="true" /> Add to {of}
      </button>
    </div>
  )
}

interface SelectRowProps {
  label: string
  head: ReactNode
  remove: ReactNode
  choices: string[]
  value: string
  problem: string
  onChange: (value: string) => void
}

function SelectRow({ label, head, remove, choices, value, problem, onChange }: SelectRowProps) {
  return (
    <div className="field">
      <div className="head">
        {head}
        <select aria-label={label} value={value} onChange={({ target }) => onChange(target.value)}>
          {[...new Set([...choices, value])].map((one) => (
            <option key={one}>{one}</option>
          ))}
        </select>
        {remove}
      </div>
      <small className="bad">{renderInlineCode(problem)}</small>
    </div>
  )
}
