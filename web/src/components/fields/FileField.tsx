/** A field for a binary file, which the user selects or drops. */

import { X } from "lucide-react"
import { useEffect, useId, useRef, useState } from "react"
import type { Json } from "../../api"
import { fileInfoOf, fileToValue } from "../../files"
import { brief, bytes } from "../../format"
import { isFile } from "../../json"
import { fileDropHandlers } from "./fileDrop"
import { renderInlineCode } from "../inlineCode"

interface FileFieldProps {
  label: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  required?: boolean
  isDefinition?: boolean
}

export function FileField({ label, value, onChange, hint, problem, required, isDefinition }: FileFieldProps) {
  const id = useId()
  const input = useRef<HTMLInputElement>(null)
  const [loaded, setLoaded] = useState<{ value: Json; title: string }>() // A payload reference has no file name.
  const fileInfo = isFile(value) ? fileInfoOf(value) : undefined
  const title = fileInfo
    ? `${fileInfo.name}, ${bytes(fileInfo.size)}`
    : loaded?.value === value
      ? loaded?.title
      : ""
  const [busy, setBusy] = useState("")
  const [refusal, setRefusal] = useState("")
  useEffect(() => input.current?.setCustomValidity(busy), [busy])

  const latest = useRef(onChange) // Other fields can change during an upload.
  latest.current = onChange
  const loadFile = async (file: File) => {
    setRefusal("")
    setBusy(`Uploading ${file.name}…`)
    try {
      const next = await fileToValue(file, isDefinition)
      setLoaded({ value: next, title: `${file.name}, ${bytes(file.size)}` })
      latest.current(next)
    } catch (error) {
      setRefusal(`Could not load ${file.name}: ${(error as Error).message}`)
      if (input.current) input.current.value = ""
    }
    setBusy("")
  }
  return (
    <div className="field takes-files" {...fileDropHandlers((file) => void loadFile(file))}>
      <label htmlFor={id} id={`${id}-label`}>
        {label}
      </label>
      {value === undefined || busy ? (
        <input
          ref={input}
          id={id}
          type="file"
          required={required}
          aria-invalid={!!(refusal || problem)}
          aria-describedby={`${id}-hint`}
          onChange={({ target }) => target.files?.[0] && void loadFile(target.files[0])}
        />
      ) : (
        <div className="stored" role="group" aria-labelledby={`${id}-label`}>
          <span>{title || brief(value)}</span>
          <button
            type="button"
            className="icon quiet"
            aria-label={`Remove ${title || "file"}`}
            onClick={() => onChange(undefined)}
          >
            <X size={13} />
          </button>
        </div>
      )}
      <small
        id={`${id}-hint`}
        className={busy ? "wait" : refusal || problem ? "bad" : ""}
        role={refusal || busy ? "status" : undefined}
      >
        {busy ||
          refusal ||
          (problem && renderInlineCode(problem)) ||
          [hint, value === undefined && "or drop a file here"].filter(Boolean).join("; ")}
      </small>
    </div>
  )
}
