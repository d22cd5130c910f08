/** A text area that grows with its content, and can load text from a dropped or selected file. */

import { FileUp, X } from "lucide-react"
import { type ChangeEvent, type ReactNode, useEffect, useId, useRef, useState } from "react"
import { type Json, upload } from "../../api"
import { checkSize, fileToValue } from "../../files"
import { bytes, count } from "../../format"
import { renderInlineCode } from "../inlineCode"
import { fileDropHandlers } from "./fileDrop"
import { tryDecodeText, decodeText } from "../textDecoding"

/** Longer texts are slow to edit, so they are uploaded to the payload store if the field allows it. */
const SHOWN_MAX = 200_000
const ROWS_MAX = 14

interface TextAreaProps {
  label: string
  text: string
  onText: (text: string) => void
  hint?: ReactNode
  /** A validation error, which blocks submitting the form. */
  problem?: string
  /** An error from the node, which does not block resubmitting. */
  refused?: string
  /** A warning, which does not block submitting. */
  warning?: ReactNode
  type?: "text/plain" | "application/json"
  /** Whether to use a monospace font, for expressions and JSON. */
  isCode?: boolean
  /** Whether the text is usually one line. If so, Enter submits the form and Shift+Enter adds a line. */
  isLine?: boolean
  /** Whether to show a button for selecting a file. Files can always be dropped. */
  hasFiles?: boolean
  /** Enables uploads of large values. Receives the payload reference, or undefined when it is removed. */
  onStored?: (value: Json | undefined) => void
  /** The label for an initial value that is already in the payload store. */
  storedAs?: string
  /** Whether binary files are accepted too. */
  takesBytes?: boolean
  rows?: number
  required?: boolean
  placeholder?: string
}

/** Convert line endings to LF, as browsers do in a text area. */
const normalizeNewlines = (text: string) => text.replace(/\r\n?/g, "\n")

export function TextArea(props: TextAreaProps) {
  const { label, text, onText, problem, warning, onStored, type = "text/plain", rows = 1 } = props
  const id = useId()
  const area = useRef<HTMLTextAreaElement>(null)
  const chooser = useRef<HTMLInputElement>(null)
  const [stored, setStored] = useState(props.storedAs ?? "")
  const [refusal, setRefusal] = useState("")
  const [busy, setBusy] = useState("")
  const errorMessage = busy || refusal || problem || props.refused
  useEffect(() => area.current?.setCustomValidity(busy || problem || ""), [busy, problem, stored])

  const put = (next: string) => {
    setStored("")
    onText(next)
  }
  const latest = useRef(onStored) // Other fields can change during an upload.
  latest.current = onStored
  const loadFile = async (file: File) => {
    setRefusal("")
    try {
      checkSize(file.size)
      const content = new Uint8Array(await file.arrayBuffer())
      const found = onStored && props.takesBytes ? tryDecodeText(content) : decodeText(content)
      if (found !== undefined && found.length <= SHOWN_MAX) put(found)
      else if (!onStored)
        throw new Error(
          `it has ${count(found!.length)} characters, and the limit for this field is ${count(SHOWN_MAX)}. Pass longer text as a workflow input.`,
        )
      else {
        setBusy(`Uploading ${file.name}…`)
        const value = found ? { ...(await upload(new Blob([found], { type }))) } : await fileToValue(file)
        latest.current?.(value)
        setStored(`${file.name}, ${bytes(file.size)}`)
      }
    } catch (error) {
      setRefusal(`Could not load ${file.name}: ${(error as Error).message}`)
    }
    setBusy("")
  }
  const onChange = ({ target, nativeEvent }: ChangeEvent<HTMLTextAreaElement>) => {
    let next = target.value
    if (props.isLine && (nativeEvent as InputEvent).inputType === "insertFromPaste")
      next = next.replace(/\n+$/, "")
    setRefusal("")
    onText(text.includes("\r\n") ? next.replaceAll("\n", "\r\n") : next)
  }
  return (
    <div className="field takes-files" {...fileDropHandlers((file) => void loadFile(file))}>
      <div className="head">
        <label htmlFor={id} id={`${id}-label`}>
          {label}
        </label>
        {props.hasFiles && (
          <button
            type="button"
            className="link"
            aria-describedby={`${id}-label`}
            title="Or drop a file on the field"
            onClick={() => chooser.current?.click()}
          >
            <FileUp size={12} aria-hidden="true" /> Load from file
          </button>
        )}
      </div>
      <input
        ref={chooser}
        type="file"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void loadFile(target.files[0])
          target.value = ""
        }}
      />
      {stored ? (
        <div className="stored" role="group" aria-labelledby={`${id}-label`}>
          <span>{stored}</span>
          <button
            type="button"
            className="icon quiet"
            aria-label={`Remove ${stored}`}
            onClick={() => {
              setStored("")
              onStored?.(undefined)
            }}
          >
            <X size={13} />
          </button>
        </div>
      ) : (
        <textarea
          ref={area}
          id={id}
          className={props.isCode ? "code" : ""}
          rows={Math.max(rows, Math.min(ROWS_MAX, normalizeNewlines(text).split("\n").length))}
          style={{ "--rows": rows } as React.CSSProperties}
          spellCheck={false}
          value={normalizeNewlines(text)}
          required={props.required}
          placeholder={props.placeholder}
          aria-invalid={!!errorMessage}
          aria-describedby={`${id}-hint`}
          onChange={onChange}
          onPaste={(event) => {
            const { value, selectionStart, selectionEnd } = event.currentTarget
            const pasted = event.clipboardData.getData("text")
            const whole = value.slice(0, selectionStart) + pasted + value.slice(selectionEnd)
            if (!onStored || whole.length <= SHOWN_MAX) return
            event.preventDefault()
            void loadFile(new File([whole], "the pasted text"))
          }}
          onKeyDown={(event) => {
            if (!props.isLine || event.key !== "Enter" || event.shiftKey) return
            event.preventDefault()
            event.currentTarget.form?.requestSubmit()
          }}
        />
      )}
      <small
        id={`${id}-hint`}
        className={errorMessage ? "bad" : warning ? "wait" : ""}
        role={errorMessage ? "status" : undefined}
      >
        {(errorMessage && renderInlineCode(errorMessage)) || warning || props.hint}
      </small>
    </div>
  )
}
