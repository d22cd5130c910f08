/** A password or a key. It is never shown, and stands in no attribute of the page. */

import { FileUp, X } from "lucide-react"
import { type ReactNode, useId, useRef, useState } from "react"
import { bytes, several } from "../format"
import { coded } from "../parts/coded"
import { onDropped } from "../parts/dropping"

const BYTES_MAX = 64 * 1024

interface SecretFieldProps {
  label: string
  /** Undefined: as it was. Null: none any more. */
  onChange: (value: string | null | undefined) => void
  /** The node has one. */
  isSet: boolean
  required: boolean
  hint?: ReactNode
  problem?: string
}

export function SecretField({ label, onChange, isSet, required, hint, problem }: SecretFieldProps) {
  const id = useId()
  const chooser = useRef<HTMLInputElement>(null)
  /** Stands in the place of the input, which holds one line only. Empty: it was taken back. */
  const [title, setTitle] = useState<string>()
  const [refusal, setRefusal] = useState("")
  const latest = useRef(onChange) // others are typed in while a file is read
  latest.current = onChange
  const hold = (told: string, value: string | null | undefined) => {
    setTitle(told)
    setRefusal("")
    latest.current(value)
  }
  const take = async (file: File) => {
    if (file.size > BYTES_MAX) return setRefusal(`${file.name} has more than ${bytes(BYTES_MAX)}.`)
    const text = await file.text().catch(() => "")
    if (!text) return setRefusal(`${file.name} is empty, or cannot be read.`)
    hold(file.name, text.replace(/^(.*)\r?\n$/, "$1"))
  }
  const wrong = refusal || problem
  const tool = { type: "button", className: "link", "aria-describedby": `${id}-label` } as const
  return (
    <div className="field takes-files secret" {...onDropped((file) => void take(file))}>
      <div className="head">
        <label htmlFor={id} id={`${id}-label`}>
          {label}
        </label>
        {isSet && !required && (
          <button {...tool} onClick={() => hold("none, once it is saved", null)}>
            Clear
          </button>
        )}
        <button {...tool} onClick={() => chooser.current?.click()}>
          <FileUp size={12} aria-hidden="true" /> From a file
        </button>
      </div>
      <input
        ref={chooser}
        type="file"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void take(target.files[0])
          target.value = ""
        }}
      />
      {title ? (
        <div className="stored" role="group" aria-labelledby={`${id}-label`}>
          <span>{title}</span>
          <button
            type="button"
            className="icon quiet"
            aria-label="Take it back"
            autoFocus
            onClick={() => hold("", undefined)}
          >
            <X size={13} />
          </button>
        </div>
      ) : (
        <input
          id={id}
          type="password"
          autoComplete="new-password" // else browsers fill in the login of the console
          autoFocus={title === ""}
          required={required && !isSet}
          placeholder={isSet && !wrong ? "stays as it is" : ""}
          aria-invalid={!!wrong}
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
            hold(`${several(lines, "line")}, pasted`, text)
          }}
        />
      )}
      <small id={`${id}-hint`} className={wrong ? "bad" : ""}>
        {wrong ? coded(wrong) : hint}
      </small>
    </div>
  )
}
