/** A field in which expressions or templates are written: with its value below it, and taking values and files. */

import { FileUp } from "lucide-react"
import { type DragEvent, type ReactNode, use, useEffect, useId, useMemo, useRef, useState } from "react"
import { checkSize } from "../../../files"
import { brief, count } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { Level } from "../../../parts/Fields"
import { JsonView } from "../../../parts/JsonView"
import { textOfBytes } from "../../../parts/reading"
import { Code, type CodeHandle, PATH_TYPE } from "./Code"
import { characterAt, expressionsIn, fromElement, insertion, type Path, pathText, type Syntax } from "./paths"
import { type Evaluated, useEvaluated, useValues } from "./values"

/** More characters than these are slow to type in. */
const SHOWN_MAX = 200_000
const GLIMPSE_MAX = 120

/** What every field of a step is told. */
export interface About {
  label: string
  /** The name in the step's `data` that it belongs to. */
  field: string
  hint?: ReactNode
  problem?: string
  placeholder?: string
  /** Beside the label. */
  tools?: ReactNode
  /** In the place of the label, which only screen readers then get. */
  head?: ReactNode
  /** Tells of a value that was dropped, before it is written. */
  onPath?: (path: Path) => void
  hasFocus?: boolean
}

interface WrittenProps extends About {
  text: string
  onText: (text: string) => void
  syntax: Syntax
  isLine?: boolean
  hasFiles?: boolean
  warning?: ReactNode
  /** A number, for one: a value that is dropped takes the place of what stands there. */
  isWhole?: boolean
  /** Only these names are there, and no value is shown: the keys of a policy. */
  only?: string[]
}

/** Takes the values that are dragged from the tree. */
export const onPathDropped = (take: (path: Path, event: DragEvent) => void) => ({
  onDragOver: (event: DragEvent) => {
    if (event.dataTransfer.types.includes(PATH_TYPE)) event.preventDefault()
  },
  onDrop: (event: DragEvent) => {
    const path = event.dataTransfer.getData(PATH_TYPE)
    if (!path) return
    event.preventDefault()
    event.stopPropagation()
    take(JSON.parse(path) as Path, event)
  },
})

/** The fields of array steps that name a field of each element. */
const NAMES_FIELD = /^(key_|by_|value_)?field$/

export function Written(props: WrittenProps) {
  const { label, field, onText, syntax, problem, warning, only } = props
  const id = useId()
  const level = use(Level)
  const values = useValues()
  const code = useRef<CodeHandle>(null)
  const chooser = useRef<HTMLInputElement>(null)
  const [note, setNote] = useState<{ text: string; isBad?: boolean }>()
  const [isFocused, setFocused] = useState(false)
  const text = useMemo(() => props.text.replace(/\r\n?/g, "\n"), [props.text])

  const isAtElement = !!values?.isArrayStep && syntax === "expression" && !only
  const known = useMemo(() => {
    if (!values || !only) return isAtElement ? values?.knownAtElement : values?.known
    return {
      ...values.known,
      names: Object.fromEntries(only.map((name) => [name, values.known.names[name]])),
    }
  }, [values, isAtElement, only])
  const hasValue = syntax === "expression" ? !!text.trim() : syntax === "template" && text.includes("{{")
  // A template has its value before its last braces are typed.
  const asked = isFocused && expressionsIn(text, syntax).at(-1)?.isClosed === false ? `${text} }}` : text
  const found = useEvaluated(hasValue && !only ? asked : undefined, syntax, field)
  const error = found?.error?.missing ? undefined : found?.error
  const position = found?.text === asked ? error?.position : undefined
  const wrong = note?.isBad ? note.text : (error?.message ?? problem)

  const put = (given: Path, at?: { x: number; y: number }) => {
    props.onPath?.(given)
    const inner = values?.isArrayStep
      ? fromElement(given, values.known.names, values.look?.from[0], level)
      : given
    if (
      NAMES_FIELD.test(field) &&
      inner.length === 2 &&
      inner[0] === (values?.isArrayStep ? "item" : "input")
    )
      return code.current!.write((all) => ({ from: 0, to: all.length, insert: String(inner[1]) }))
    const path = pathText(isAtElement ? inner : given, level, syntax === "json" ? "'" : '"')
    code.current!.write((all, from, to) => {
      if (!props.isWhole || all.includes("{{")) return insertion(all, syntax, from, to, path)
      return { ...insertion("", syntax, 0, 0, path), to: all.length }
    }, at)
  }
  const latest = useRef(put)
  latest.current = put
  const [own] = useState(() => ({
    put: (path: Path) => latest.current(path),
    focus: () => code.current!.focus(),
  }))
  const hands = values?.hands
  useEffect(() => {
    if (props.hasFocus) own.focus()
    return () => {
      if (hands?.field === own) hands.field = undefined
    }
  }, [])

  const take = async (file: File) => {
    try {
      checkSize(file.size)
      const read = textOfBytes(new Uint8Array(await file.arrayBuffer()))
      if (read.text.length > SHOWN_MAX)
        throw new Error(
          `it has ${count(read.text.length)} characters, and this field takes ${count(SHOWN_MAX)}. Longer texts can be inputs of the workflow.`,
        )
      onText(read.text)
      setNote(read.note ? { text: read.note } : undefined)
    } catch (refusal) {
      setNote({ text: `${file.name} was not taken: ${(refusal as Error).message}`, isBad: true })
    }
  }
  const dropped = onPathDropped((path, { target, clientX: x, clientY: y }) =>
    put(path, (target as Element).closest(".code-box") ? { x, y } : undefined),
  )

  return (
    <div
      className="field written"
      onDragOver={(event) =>
        event.dataTransfer.types.includes("Files") ? event.preventDefault() : dropped.onDragOver(event)
      }
      onDrop={(event) => {
        const [file] = event.dataTransfer.files
        if (!file) return dropped.onDrop(event)
        event.preventDefault()
        event.stopPropagation()
        void take(file)
      }}
    >
      <div className="head">
        <span id={`${id}-label`} className={props.head ? "unseen" : ""} onClick={own.focus}>
          {label}
        </span>
        {props.head}
        {props.hasFiles && (
          <button
            type="button"
            className="link"
            aria-describedby={`${id}-label`}
            title="Or drop a file on the field"
            onClick={() => chooser.current?.click()}
          >
            <FileUp size={12} aria-hidden="true" /> From a file
          </button>
        )}
        {props.tools}
      </div>
      {props.hasFiles && (
        <input
          ref={chooser}
          type="file"
          hidden
          onChange={({ target }) => {
            if (target.files?.[0]) void take(target.files[0])
            target.value = ""
          }}
        />
      )}
      <div
        onFocus={() => {
          setFocused(true)
          if (hands && syntax !== "plain") hands.field = own
        }}
        onBlur={() => setFocused(false)}
        onKeyDownCapture={(event) => {
          if (!event.altKey || event.key !== "ArrowUp" || !hands?.focusTree) return
          event.preventDefault()
          hands.focusTree()
        }}
      >
        <Code
          ref={code}
          text={text}
          onText={(next) => {
            setNote(undefined)
            onText(props.text.includes("\r\n") ? next.replaceAll("\n", "\r\n") : next)
          }}
          syntax={syntax}
          level={level}
          isLine={!!props.isLine}
          known={known}
          placeholder={props.placeholder}
          fault={typeof position === "number" ? characterAt(text, position) : undefined}
          attributes={{
            id,
            "aria-labelledby": `${id}-label`,
            "aria-describedby": `${id}-value ${id}-hint`,
            "aria-invalid": String(!!wrong),
          }}
        />
      </div>
      <div id={`${id}-value`} className="gives" aria-live={isFocused ? "polite" : undefined}>
        {found && !error && <Gives found={found} isOld={found.text !== asked} />}
      </div>
      <small
        id={`${id}-hint`}
        className={wrong ? "bad" : note || warning ? "wait" : ""}
        role={wrong || note ? "status" : undefined}
      >
        {wrong || note?.text || warning || props.hint}
      </small>
    </div>
  )
}

function Gives({ found: { value = null, cut, error }, isOld }: { found: Evaluated; isOld: boolean }) {
  const [isOpen, setOpen] = useState(false)
  if (error)
    return (
      <small>
        <Masked text={error.message} />
      </small>
    )
  const line = brief(typeof value === "string" ? JSON.stringify(value) : value, GLIMPSE_MAX)
  const isLong = line.length === GLIMPSE_MAX
  return (
    <div aria-busy={isOld}>
      {isOpen && isLong ? (
        <JsonView value={value} name="Its value" />
      ) : (
        <samp>
          = <Masked text={line} />
        </samp>
      )}{" "}
      {isOpen && isLong && cut && <small>It is long: this is its beginning. </small>}
      {isLong && (
        <button type="button" className="link" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {isOpen ? "less" : "more"}
        </button>
      )}
    </div>
  )
}
