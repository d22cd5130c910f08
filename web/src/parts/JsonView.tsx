/** A value as a tree. Branches are drawn when they are opened, and long ones in pieces: a value of megabytes is fine. */

import { createContext, useContext, useEffect, useState } from "react"
import type { Json } from "../api"
import { type Held, partsIn, save, storedAt, storedLabels, storedValue } from "../files"
import { bytes, count, several } from "../format"
import { isFile, isLongNumber, isStored } from "../json"
import { Masked } from "../masks/Masked"
import { useReader } from "../masks/Showing"
import { CopyButton, say } from "./basics"
import { FileView, HeldView, SaveButton } from "./FileView"

/** Who may only answer a question gets its big values at an address of the question. */
export const StoredAt = createContext(storedAt)

const PIECE = 100
const TEXT_PIECE = 2000

export function JsonView({ value, open = 2, name = "value" }: { value: Json; open?: number; name?: string }) {
  return (
    <div className="json" tabIndex={0} role="region" aria-label={name}>
      <span className="copy">
        <CopyButton label={`Copy ${name} as JSON`} text={() => JSON.stringify(value, null, 2)} />
      </span>
      <Value value={value} open={open} />
    </div>
  )
}

/** The files in a value that is shown in a line, and what is too big for an answer. */
export function FilesOf({ value }: { value: Json | undefined }) {
  const isOne = (part: Json): part is Json => isFile(part) || isStored(part)
  return partsIn(value, isOne, 20).map((part, place) => <Value key={place} value={part} open={0} />)
}

function Value({ value, open }: { value: Json; open: number }) {
  const { reason } = useReader()
  if (value === null || typeof value === "boolean") return <b className="word">{String(value)}</b>
  if (typeof value === "number") return <b className="number">{value}</b>
  if (isLongNumber(value)) return <b className="number">{value.rawJSON}</b>
  if (typeof value === "string") return <Text text={value} />
  if (isFile(value)) return <FileView file={value} />
  if (isStored(value) && value.bytes !== undefined)
    return <Stored key={`${value.$payload} ${reason}`} name={value.$payload} size={value.bytes} />
  return <Branch value={value} open={open} />
}

function Text({ text }: { text: string }) {
  const [shown, setShown] = useState(TEXT_PIECE)
  return (
    <>
      <b className="text">
        <Masked text={text.slice(0, shown)} quote='"' />
      </b>
      {text.length > shown && (
        <button className="link" onClick={() => setShown(shown * 10)}>
          {count(text.length - shown)} more characters
        </button>
      )}
    </>
  )
}

/** A big value stays in the payload store until somebody wants it; of a file, its name is told before. */
function Stored({ name, size }: { name: string; size: number }) {
  const address = useContext(StoredAt)(name)
  const reader = useReader()
  const [found, setFound] = useState<{ value: Json } | { file: Held }>()
  const [labels, setLabels] = useState<{ name: string; type: string }>()
  const [isLoading, setLoading] = useState(false)
  useEffect(() => {
    const stop = new AbortController()
    storedLabels(address, stop.signal, reader.reason).then(setLabels, () => {}) // it can be loaded all the same
    return () => stop.abort()
  }, [address, reader])
  if (found) return "file" in found ? <HeldView held={found.file} /> : <Value value={found.value} open={1} />
  const load = async ({ isSaved = false } = {}) => {
    setLoading(true)
    try {
      const next = await storedValue(address, reader)
      setFound(next)
      if (isSaved && "file" in next) save(next.file)
    } catch (error) {
      say(`It was not loaded: ${(error as Error).message}`, { bad: true })
    }
    setLoading(false)
  }
  const loading = (
    <button className="link" disabled={isLoading} onClick={() => void load()}>
      {isLoading ? "loading" : labels ? "show" : "load"} {!labels && bytes(size)}
    </button>
  )
  if (!labels) return loading
  return (
    <span className="file">
      <SaveButton name={labels.name} onSave={() => void load({ isSaved: true })} />
      <small>
        {[labels.type, bytes(size)].filter(Boolean).join(", ")}{" "}
        {(isLoading || labels.type.startsWith("image/")) && loading}
      </small>
    </span>
  )
}

function Branch({ value, open }: { value: Json[] | { [key: string]: Json }; open: number }) {
  const entries = Object.entries(value)
  const isList = Array.isArray(value)
  const [isOpen, setOpen] = useState(open > 0 && entries.length <= PIECE)
  const [shown, setShown] = useState(PIECE)
  const [left, right] = isList ? "[]" : "{}"
  if (!entries.length) return <span>{left + right}</span>
  if (!isOpen)
    return (
      <button className="link" aria-expanded="false" onClick={() => setOpen(true)}>
        {left} {several(entries.length, isList ? "item" : "field")} {right}
      </button>
    )
  return (
    <>
      <button
        className="link"
        aria-expanded="true"
        aria-label="Close this part"
        onClick={() => setOpen(false)}
      >
        {left}
      </button>
      <ul>
        {entries.slice(0, shown).map(([key, item]) => (
          <li key={key}>
            <span className="key">{isList ? key : `${key}:`}</span> <Value value={item} open={open - 1} />
          </li>
        ))}
        {entries.length > shown && (
          <li>
            <button className="link" onClick={() => setShown(shown + PIECE * 5)}>
              {count(entries.length - shown)} more
            </button>
          </li>
        )}
      </ul>
      {right}
    </>
  )
}
