/** The table that declares the inputs of a workflow, or the fields of an approval form. */

import { ChevronRight, Plus } from "lucide-react"
import { use, useId, useState } from "react"
import type { InputDeclaration } from "../../../api"
import { brief, count, pluralize } from "../../../format"
import { inputsOf, LanguageVersionContext, titleOf } from "../../../components/fields/Fields"
import { namesOf } from "../../../components/diff/classificationDiff"
import "./declarations.css"
import {
  updateDeclaration,
  type DeclaredFields,
  freeName,
  INPUTS_MAX,
  INPUT_KINDS,
  kindOf,
  withKind,
} from "./declarations"
import { DeclarationDetails } from "./DeclarationDetails"

/** A renamed field, or a removed one if `next` is absent. */
export type FieldRename = { name: string; next?: string }

interface DeclarationTableProps {
  value: DeclaredFields | undefined
  onChange: (value: DeclaredFields | undefined, rename?: FieldRename) => void
  /** The ports of the step that owns the form. A field can be required for only some of them. */
  ports?: string[]
  /** Validation errors. Each `path` starts with the name of a field, as in `size.default`. */
  problems?: { path: string; message: string }[]
}

const FORM_FIELDS_MAX = 50

export function DeclarationTable({ value, onChange, ports, problems = [] }: DeclarationTableProps) {
  const id = useId()
  const level = use(LanguageVersionContext)
  const [open, setOpen] = useState<number>()
  const [added, setAdded] = useState<string>()
  const rows = inputsOf({ inputs: value })
  const [noun, rowsMax] = ports ? ["field", FORM_FIELDS_MAX] : ["input", INPUTS_MAX]
  const put = (next: typeof rows, rename?: FieldRename) =>
    onChange(next.length ? Object.fromEntries(next) : undefined, rename)
  const add = () => {
    const name = freeName(value ?? {}, noun)
    put([...rows, [name, { type: "string" }]])
    setAdded(name)
    setOpen(rows.length)
  }
  return (
    <div className="declarations">
      {rows.length > 0 && (
        <table aria-label={ports ? "Form fields" : "Inputs"}>
          <thead>
            <tr>
              <th>
                <span className="unseen">Details</span>
              </th>
              <th>Name</th>
              <th>Type</th>
              <th>Required</th>
            </tr>
          </thead>
          {rows.map(([name, declaration], index) => {
            const set = (next: InputDeclaration) => put(rows.with(index, [name, next]))
            const own = problems.flatMap(({ path, message }) =>
              `${path}.`.startsWith(`${name}.`) ? [{ key: path.slice(name.length + 1), message }] : [],
            )
            const kind = kindOf(declaration)
            const words = INPUT_KINDS.filter((one) => one.level <= level).map(({ word }) => word)
            const isOpen = open === index
            const toggle = () => setOpen(isOpen ? undefined : index)
            const summary = own.length ? `${own[0].key} ${own[0].message}` : summaryOf(declaration)
            return (
              <tbody key={index} className={isOpen ? "opened" : ""}>
                <tr>
                  <td>
                    <button
                      type="button"
                      className="icon quiet"
                      aria-label={`Details of ${name}`}
                      title="Label, help text, default and choices"
                      aria-expanded={isOpen}
                      onClick={toggle}
                    >
                      <ChevronRight size={14} />
                    </button>
                  </td>
                  <td>
                    <NameInput
                      label={`Name of the ${noun}`}
                      name={name}
                      isNew={name === added}
                      isTaken={(next) => Object.hasOwn(value ?? {}, next)}
                      onRename={(next) => put(rows.with(index, [next, declaration]), { name, next })}
                    />
                  </td>
                  <td>
                    <select
                      aria-label={`Type of ${name}`}
                      value={kind}
                      onChange={({ target }) => set(withKind(declaration, target.value))}
                    >
                      {!words.includes(kind) && <option disabled>{kind}</option>}
                      {words.map((word) => (
                        <option key={word}>{word}</option>
                      ))}
                    </select>
                  </td>
                  <td>
                    <input
                      type="checkbox"
                      aria-label={`${name} is required`}
                      checked={!!declaration.required}
                      onChange={({ target }) =>
                        set(
                          updateDeclaration(declaration, {
                            required: target.checked || undefined,
                            required_when: undefined,
                          }),
                        )
                      }
                    />
                  </td>
                </tr>
                {(isOpen || summary) && (
                  <tr>
                    <td />
                    <td colSpan={3}>
                      {isOpen ? (
                        <DeclarationDetails
                          name={name}
                          declaration={declaration}
                          onChange={set}
                          ports={ports}
                          problems={own}
                          mayMove={(by) => index + by in rows}
                          onMove={(by) => {
                            put(rows.with(index, rows[index + by]).with(index + by, rows[index]))
                            setAdded(undefined)
                            setOpen(index + by)
                          }}
                          onRemove={() => {
                            put(rows.toSpliced(index, 1), { name })
                            setOpen(undefined)
                            document.getElementById(id)?.focus()
                          }}
                        />
                      ) : (
                        <small className={own.length ? "bad" : "summary"} onClick={toggle}>
                          {summary}
                        </small>
                      )}
                    </td>
                  </tr>
                )}
              </tbody>
            )
          })}
        </table>
      )}
      <button type="button" id={id} onClick={add} disabled={rows.length >= rowsMax}>
        <Plus size={13} aria-hidden="true" /> Add {noun}
      </button>{" "}
      {rows.length >= rowsMax && (
        <small role="status">
          You have reached the limit of {count(rowsMax)} {noun}s.
        </small>
      )}
    </div>
  )
}

function summaryOf(declaration: InputDeclaration): string {
  const { description, default: preset, choices, required_when } = declaration
  return [
    titleOf(declaration) || (typeof description === "string" && description),
    declaration.class && `class ${namesOf(declaration.class).join(", ")}`,
    preset !== undefined && `default ${brief(preset, 30)}`,
    Array.isArray(choices) && pluralize(choices.length, "choice"),
    required_when && `required when ${[required_when].flat().join(" or ")}`,
  ]
    .filter(Boolean)
    .join(" · ")
}

interface NameProps {
  label: string
  name: string
  isNew: boolean
  isTaken: (name: string) => boolean
  onRename: (name: string) => void
}

/** A name field that commits on blur or Enter, because a half-typed name may match another field's. */
function NameInput({ label, name, isNew, isTaken, onRename }: NameProps) {
  const id = useId()
  const [typed, setTyped] = useState<string>()
  const newName = typed?.trim() ?? name
  const nameError =
    newName === name
      ? ""
      : !newName
        ? "A name is required."
        : isTaken(newName)
          ? "This name is already in use."
          : ""
  const commit = () => {
    if (newName !== name && !nameError) onRename(newName)
    setTyped(undefined)
  }
  return (
    <>
      <input
        aria-label={label}
        autoFocus={isNew}
        autoComplete="off"
        autoCapitalize="off"
        spellCheck={false}
        value={typed ?? name}
        aria-invalid={!!nameError}
        aria-describedby={nameError ? id : undefined}
        onFocus={({ target }) => isNew && target.select()}
        onChange={({ target }) => setTyped(target.value)}
        onKeyDown={(event) => {
          if (event.key === "Enter" && !nameError) commit()
          if (event.key !== "Escape" || typed === undefined) return
          event.preventDefault() // discards the typed name without closing the step view
          setTyped(undefined)
        }}
        onBlur={commit}
      />
      {nameError && (
        <small id={id} className="bad">
          {nameError}
        </small>
      )}
    </>
  )
}
