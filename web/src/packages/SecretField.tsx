/** An input for a password or key. The value is never displayed or written to a DOM attribute. */

import { FileUp, X } from "lucide-react"
import { type ReactNode, useId, useRef, useState } from "react"
import { bytes, pluralize } from "../format"
import { renderInlineCode } from "../components/inlineCode"
import { SAVE_AS_UTF8, tryDecodeText } from "../components/textDecoding"
import { fileDropHandlers } from "../components/fields/fileDrop"

const BYTES_MAX = 64 * 1024

interface SecretFieldProps {
  label: string
  /** Called with undefined to leave the stored secret unchanged, and with null to clear it. */
  onChange: (value: string | null | undefined) => void
  /** Whether the node already stores a value. */
  isSet: boolean
  required: boolean
  hint?: ReactNode
  problem?: string
}

export function SecretField({ label, onChange, isSet, required, hint, problem }: SecretFieldProps) {
  const id = useId()
  const chooser = useRef<HTMLInputElement>(null)
  /** A summary shown instead of the input, which can hold only one line. Empty after the user removes the value. */
  const [title, setTitle] = useState<string>()
  const [refusal, setRefusal] = useState("")
  const latest = useRef(onChange) // Other fields can change while a file is being read.
  latest.current = onChange
  const setSecret = (summary: string, value: string | null | undefined) => {
    setTitle(summary)
    setRefusal("")
    latest.current(value)
  }
  const readFile = async (file: File) => {
    if (file.size > BYTES_MAX) return setRefusal(`${file.name} is larger than ${bytes(BYTES_MAX)}.`)
    const text = tryDecodeText(new Uint8Array(await file.arrayBuffer().catch(() => new ArrayBuffer())))
    // UTF-16 without a byte-order mark can be valid UTF-8, with a control character for most letters.
    if (text === undefined || /[^\P{Cc}\s]/u.test(text))
      return setRefusal(`${file.name} is not UTF-8 text. ${SAVE_AS_UTF8} Encode a binary file as Base64.`)
    if (!text.trim()) return setRefusal(`${file.name} is empty or cannot be read.`)
    setSecret(file.name, text.replace(/^(.*)\r?\n$/, "$1"))
  }
  const errorMessage = refusal || problem
  const tool = { type: "button", className: "link", "aria-describedby": `${id}-label` } as const
  return (
    <div className="field takes-files secret" {...fileDropHandlers((file) => void readFile(file))}>
      <div className="head">
        <label htmlFor={id} id={`${id}-label`}>
          {label}
        </label>
        {isSet && !required && (
          <button {...tool} onClick={() => setSecret("Will be cleared when you save", null)}>
            Clear
          </button>
        )}
        <button {...tool} onClick={() => chooser.current?.click()}>
          <FileUp size={12} aria-hidden="true" /> Load from file
        </button>
      </div>
      <input
        ref={chooser}
        type="file"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void readFile(target.files[0])
          target.value = ""
        }}
      />
      {title ? (
        <div className="stored" role="group" aria-labelledby={`${id}-label`}>
          <span>{title}</span>
          <button
            type="button"
            className="icon quiet"
            aria-label="Discard this value"
            autoFocus
            onClick={() => setSecret("", undefined)}
          >
            <X size={13} />
          </button>
        </div>
      ) : (
        <input
          id={id}
          type="password"
          autoComplete="new-password" // Stops browsers from autofilling the console's login.
          autoFocus={title === ""}
          required={required && !isSet}
          placeholder={isSet && !errorMessage ? "Leave empty to keep the current value" : ""}
          aria-invalid={!!errorMessage}
          aria-describedby={`${id}-hint`}
          onChange={({ target }) => {
            setRefusal("")
            onChange(target.value || undefined)
          }}
          onPaste={(event) => {
            const text = event.clipboardData.getData("text")
            const lines = text.trim().split("\n").length
            if (lines === 1) return
            event.preventDefault()
            setSecret(`Pasted ${pluralize(lines, "line")}`, text)
          }}
        />
      )}
      <small id={`${id}-hint`} className={errorMessage ? "bad" : ""}>
        {errorMessage ? renderInlineCode(errorMessage) : hint}
      </small>
    </div>
  )
}
