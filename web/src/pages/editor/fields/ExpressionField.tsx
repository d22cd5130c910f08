/** A field for expressions and templates, with a live preview of the value. It accepts dropped values and files. */

import { FileUp } from "lucide-react"
import { type DragEvent, type ReactNode, use, useEffect, useId, useMemo, useRef, useState } from "react"
import { checkSize } from "../../../files"
import { brief, count } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { LanguageVersionContext } from "../../../components/fields/Fields"
import { JsonView } from "../../../components/JsonView"
import { renderInlineCode } from "../../../components/inlineCode"
import { decodeText } from "../../../components/textDecoding"
import { CodeEditor, type CodeEditorHandle, PATH_MIME_TYPE } from "./CodeEditor"
import {
  characterAt,
  expressionsIn,
  toElementPath,
  insertionFor,
  type Path,
  pathText,
  type Syntax,
} from "./paths"
import { type EvaluationResult, useEvaluation, useStepValues } from "./stepValues"

/** Typing becomes slow in longer texts. */
const TEXT_CHARS_MAX = 200_000
const PREVIEW_CHARS_MAX = 120

/** The props that all fields of a step share. */
export interface CommonFieldProps {
  label: string
  /** The key in the step's `data` that this field belongs to. */
  field: string
  hint?: ReactNode
  problem?: string
  placeholder?: string
  /** Controls next to the label. */
  tools?: ReactNode
  /** Content that replaces the visible label. Screen readers still get the label. */
  head?: ReactNode
  /** Called with the path of a dropped value, before it is inserted. */
  onPath?: (path: Path) => void
  hasFocus?: boolean
}

interface ExpressionFieldProps extends CommonFieldProps {
  text: string
  onText: (text: string) => void
  syntax: Syntax
  isLine?: boolean
  hasFiles?: boolean
  warning?: ReactNode
  /** Whether a dropped value replaces the whole text, as in a number field. */
  isWhole?: boolean
  /** The only variables in scope, as for policy keys. Setting this also turns the preview off. */
  only?: string[]
}

/** Return event handlers that accept values dragged from the input tree. */
export const onPathDropped = (take: (path: Path, event: DragEvent) => void) => ({
  onDragOver: (event: DragEvent) => {
    if (event.dataTransfer.types.includes(PATH_MIME_TYPE)) event.preventDefault()
  },
  onDrop: (event: DragEvent) => {
    const path = event.dataTransfer.getData(PATH_MIME_TYPE)
    if (!path) return
    event.preventDefault()
    event.stopPropagation()
    take(JSON.parse(path) as Path, event)
  },
})

/** Matches the settings of array steps that hold the name of a field of each element. */
const FIELD_NAME_SETTING = /^(key_|by_|value_)?field$/

export function ExpressionField(props: ExpressionFieldProps) {
  const { label, field, onText, syntax, problem, warning, only } = props
  const id = useId()
  const level = use(LanguageVersionContext)
  const values = useStepValues()
  const code = useRef<CodeEditorHandle>(null)
  const fileInput = useRef<HTMLInputElement>(null)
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
  // Close an open template, so that the preview works before the closing braces are typed.
  const textToEvaluate =
    isFocused && expressionsIn(text, syntax).at(-1)?.isClosed === false ? `${text} }}` : text
  const found = useEvaluation(hasValue && !only ? textToEvaluate : undefined, syntax, field)
  const error = found?.error?.missing ? undefined : found?.error
  const position = found?.text === textToEvaluate ? error?.position : undefined
  const errorText = note?.isBad ? note.text : (error?.message ?? problem)

  const insertPath = (given: Path, at?: { x: number; y: number }) => {
    props.onPath?.(given)
    const inner = values?.isArrayStep
      ? toElementPath(given, values.known.names, values.look?.from[0], level)
      : given
    if (
      FIELD_NAME_SETTING.test(field) &&
      inner.length === 2 &&
      inner[0] === (values?.isArrayStep ? "item" : "input")
    )
      return code.current!.write((all) => ({ from: 0, to: all.length, insert: String(inner[1]) }))
    const path = pathText(isAtElement ? inner : given, level, syntax === "json" ? "'" : '"')
    code.current!.write((all, from, to) => {
      if (!props.isWhole || all.includes("{{")) return insertionFor(all, syntax, from, to, path)
      return { ...insertionFor("", syntax, 0, 0, path), to: all.length }
    }, at)
  }
  const latest = useRef(insertPath)
  latest.current = insertPath
  const [handle] = useState(() => ({
    put: (path: Path) => latest.current(path),
    focus: () => code.current!.focus(),
  }))
  const handles = values?.hands
  useEffect(() => {
    if (props.hasFocus) handle.focus()
    return () => {
      if (handles?.field === handle) handles.field = undefined
    }
  }, [])

  const take = async (file: File) => {
    try {
      checkSize(file.size)
      const read = decodeText(new Uint8Array(await file.arrayBuffer()))
      if (read.length > TEXT_CHARS_MAX)
        throw new Error(
          `it has ${count(read.length)} characters, and the limit is ${count(TEXT_CHARS_MAX)}. Pass longer text as a workflow input.`,
        )
      onText(read)
      setNote(undefined)
    } catch (failure) {
      setNote({ text: `Could not load ${file.name}: ${(failure as Error).message}`, isBad: true })
    }
  }
  const dropped = onPathDropped((path, { target, clientX: x, clientY: y }) =>
    insertPath(path, (target as Element).closest(".code-box") ? { x, y } : undefined),
  )

  return (
    <div
      className={props.head ? "field written entry" : "field written"}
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
        <span id={`${id}-label`} className={props.head ? "unseen" : ""} onClick={handle.focus}>
          {label}
        </span>
        {props.head}
        {props.hasFiles && (
          <button
            type="button"
            className="link"
            aria-describedby={`${id}-label`}
            title="You can also drop a file on the field"
            onClick={() => fileInput.current?.click()}
          >
            <FileUp size={12} aria-hidden="true" /> Load file
          </button>
        )}
        {!props.head && props.tools}
      </div>
      {props.hasFiles && (
        <input
          ref={fileInput}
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
          if (handles && syntax !== "plain") handles.field = handle
        }}
        onBlur={() => setFocused(false)}
        onKeyDownCapture={(event) => {
          if (!event.altKey || event.key !== "ArrowUp" || !handles?.focusTree) return
          event.preventDefault()
          handles.focusTree()
        }}
      >
        <CodeEditor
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
          errorRange={typeof position === "number" ? characterAt(text, position) : undefined}
          attributes={{
            id,
            "aria-labelledby": `${id}-label`,
            "aria-describedby": `${id}-value ${id}-hint`,
            "aria-invalid": String(!!errorText),
          }}
        />
      </div>
      {props.head && <div className="head tools">{props.tools}</div>}
      <div id={`${id}-value`} className="gives" aria-live={isFocused ? "polite" : undefined}>
        {found && !error && <ValuePreview found={found} isOld={found.text !== textToEvaluate} />}
      </div>
      <small
        id={`${id}-hint`}
        className={errorText ? "bad" : note || warning ? "wait" : ""}
        role={errorText || note ? "status" : undefined}
      >
        {errorText ? renderInlineCode(errorText) : note?.text || warning || props.hint}
      </small>
    </div>
  )
}

function ValuePreview({
  found: { value = null, cut, error },
  isOld,
}: {
  found: EvaluationResult
  isOld: boolean
}) {
  const [isOpen, setOpen] = useState(false)
  if (error)
    return (
      <small>
        <Masked text={error.message} />
      </small>
    )
  const line = brief(typeof value === "string" ? JSON.stringify(value) : value, PREVIEW_CHARS_MAX)
  const isLong = line.length === PREVIEW_CHARS_MAX
  return (
    <div aria-busy={isOld}>
      {isOpen && isLong ? (
        <JsonView value={value} name="preview" />
      ) : (
        <samp>
          = <Masked text={line} />
        </samp>
      )}{" "}
      {isOpen && isLong && cut && <small>The preview is truncated. </small>}
      {isLong && (
        <button type="button" className="link" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {isOpen ? "Show less" : "Show more"}
        </button>
      )}
    </div>
  )
}
