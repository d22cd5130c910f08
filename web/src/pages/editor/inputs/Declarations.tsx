/** The table of declared fields: the inputs of a workflow, or the questions of a form. */

import { ChevronRight, Plus } from "lucide-react"
import { use, useId, useState } from "react"
import type { InputDeclaration } from "../../../api"
import { brief, count, several } from "../../../format"
import { inputsOf, Level, titleOf } from "../../../parts/Fields"
import { namesOf } from "../../../parts/markChanges"
import "./declarations.css"
import { changed, type Declared, freeName, INPUTS_MAX, KINDS, kindOf, withKind } from "./declaring"
import { Details } from "./Details"

/** What became of a name; without `next` its field was removed. */
export type Move = { name: string; next?: string }

interface DeclarationsProps {
  value: Declared | undefined
  onChange: (value: Declared | undefined, move?: Move) => void
  /** Of the step whose form it is: a question may be required for some of them. */
  ports?: string[]
  /** Each `path` begins with a field's name: `size.default`. */
  problems?: { path: string; message: string }[]
}

const QUESTIONS_MAX = 50

export function Declarations({ value, onChange, ports, problems = [] }: DeclarationsProps) {
  const id = useId()
  const level = use(Level)
  const [open, setOpen] = useState<number>()
  const [added, setAdded] = useState<string>()
  const rows = inputsOf({ inputs: value })
  const [noun, most] = ports ? ["question", QUESTIONS_MAX] : ["input", INPUTS_MAX]
  const put = (next: typeof rows, move?: Move) =>
    onChange(next.length ? Object.fromEntries(next) : undefined, move)
  const add = () => {
    const name = freeName(value ?? {}, noun)
    put([...rows, [name, { type: "string" }]])
    setAdded(name)
    setOpen(rows.length)
  }
  return (
    <div className="declarations">
      {rows.length > 0 && (
        <table aria-label={ports ? "Questions" : "Inputs"}>
          <thead>
            <tr>
              <th>
                <span className="unseen">More</span>
              </th>
              <th>Name</th>
              <th>Type</th>
              <th>Required</th>
            </tr>
          </thead>
          {rows.map(([name, declaration], place) => {
            const set = (next: InputDeclaration) => put(rows.with(place, [name, next]))
            const own = problems.flatMap(({ path, message }) =>
              `${path}.`.startsWith(`${name}.`) ? [{ key: path.slice(name.length + 1), message }] : [],
            )
            const kind = kindOf(declaration)
            const words = KINDS.filter((one) => one.level <= level).map(({ word }) => word)
            const isOpen = open === place
            const toggle = () => setOpen(isOpen ? undefined : place)
            const summary = own.length ? `${own[0].key} ${own[0].message}` : summaryOf(declaration)
            return (
              <tbody key={place} className={isOpen ? "opened" : ""}>
                <tr>
                  <td>
                    <button
                      type="button"
                      className="icon quiet"
                      aria-label={`More of ${name}`}
                      title="Title, text, default, choices"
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
                      onRename={(next) => put(rows.with(place, [next, declaration]), { name, next })}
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
                          changed(declaration, {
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
                        <Details
                          name={name}
                          declaration={declaration}
                          onChange={set}
                          ports={ports}
                          problems={own}
                          mayMove={(by) => place + by in rows}
                          onMove={(by) => {
                            put(rows.with(place, rows[place + by]).with(place + by, rows[place]))
                            setAdded(undefined)
                            setOpen(place + by)
                          }}
                          onRemove={() => {
                            put(rows.toSpliced(place, 1), { name })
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
      <button type="button" id={id} onClick={add} disabled={rows.length >= most}>
        <Plus size={13} aria-hidden="true" /> Add {ports ? "a question" : "an input"}
      </button>{" "}
      {rows.length >= most && (
        <small role="status">
          There may be {count(most)} {noun}s.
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
    Array.isArray(choices) && several(choices.length, "choice"),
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

/** Taken when it is left: on the way to a new name there may be one that another field has. */
function NameInput({ label, name, isNew, isTaken, onRename }: NameProps) {
  const id = useId()
  const [typed, setTyped] = useState<string>()
  const wanted = typed?.trim() ?? name
  const fault =
    wanted === name ? "" : !wanted ? "It needs a name." : isTaken(wanted) ? "Another has this name." : ""
  const take = () => {
    if (wanted !== name && !fault) onRename(wanted)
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
        aria-invalid={!!fault}
        aria-describedby={fault ? id : undefined}
        onFocus={({ target }) => isNew && target.select()}
        onChange={({ target }) => setTyped(target.value)}
        onKeyDown={({ key }) =>
          key === "Enter" && !fault ? take() : key === "Escape" && setTyped(undefined)
        }
        onBlur={take}
      />
      {fault && (
        <small id={id} className="bad">
          {fault}
        </small>
      )}
    </>
  )
}
