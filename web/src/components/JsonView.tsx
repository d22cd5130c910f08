/** Shows a JSON value as a tree. Branches render on demand and in chunks, so values can be megabytes in size. */

import { Route } from "lucide-react"
import { createContext, type ReactNode, useContext, useEffect, useState } from "react"
import type { Json } from "../api"
import { type FileInfo, findNested, save, payloadUrl, fetchPayloadMetadata, fetchPayload } from "../files"
import { brief, bytes, count, pluralize } from "../format"
import { isFile, isLongNumber, isStored } from "../json"
import { Masked } from "../masks/Masked"
import { useReader } from "../masks/RevealScope"
import { CopyButton, showToast } from "./basics"
import { FileView, FileInfoView, SaveButton } from "./FileView"
import { hasChangesIn, memberOf, type Trace } from "./valueTrace"

/**
 * Builds payload URLs. Approval pages override it, because an approver may have access only through the approval's
 * own URL.
 */
export const PayloadUrlContext = createContext(payloadUrl)

const ENTRIES_PER_CHUNK = 100
const CHARS_PER_CHUNK = 2000

interface JsonViewProps {
  value: Json
  open?: number
  name?: string
  /** If set, changed values are highlighted, and clicking a value requests its lineage. */
  trace?: Trace
}

export function JsonView({ value, open = 2, name = "value", trace }: JsonViewProps) {
  return (
    <div className="json" tabIndex={0} role="region" aria-label={name}>
      <span className="copy">
        {trace && (
          <button
            className="icon quiet"
            aria-label={`Lineage of ${trace.name}`}
            title={`Lineage of ${trace.name}`}
            onClick={() => trace.onTrace(trace.name)}
          >
            <Route size={13} />
          </button>
        )}
        <CopyButton label={`Copy ${name} as JSON`} text={() => JSON.stringify(value, null, 2)} />
      </span>
      <Value value={value} open={open} trace={trace} />
    </div>
  )
}

/** Shows the files and stored payloads inside a value, next to its one-line preview. */
export function FilesOf({ value }: { value: Json | undefined }) {
  const isOne = (part: Json): part is Json => isFile(part) || isStored(part)
  return findNested(value, isOne, 20).map((part, index) => <Value key={index} value={part} open={0} />)
}

interface ValueProps {
  value: Json
  open: number
  trace?: Trace
}

function Value({ value, open, trace }: ValueProps) {
  const { reason } = useReader()
  const plain = (className: string, text: string) => (
    <>
      <LineageTrigger trace={trace} className={className}>
        {text}
      </LineageTrigger>
      <ChangeMarker trace={trace} />
    </>
  )
  if (value === null || typeof value === "boolean") return plain("word", String(value))
  if (typeof value === "number") return plain("number", String(value))
  if (isLongNumber(value)) return plain("number", value.rawJSON)
  if (typeof value === "string") return <Text text={value} trace={trace} />
  if (isFile(value))
    return (
      <>
        <FileView file={value} />
        <ChangeMarker trace={trace} />
      </>
    )
  if (isStored(value) && value.bytes !== undefined)
    return (
      <StoredPayload
        key={`${value.$payload} ${reason}`}
        name={value.$payload}
        size={value.bytes}
        trace={trace}
      />
    )
  return <Branch value={value} open={open} trace={trace} />
}

/** Requests a value's lineage on click. It is not a `button`, whose text could not be selected or wrapped. */
function LineageTrigger({
  trace,
  className,
  children,
}: {
  trace?: Trace
  className: string
  children: ReactNode
}) {
  if (!trace) return <b className={className}>{children}</b>
  return (
    <b
      className={className}
      role="button"
      tabIndex={0}
      title={`Lineage of ${trace.name}`}
      onClick={({ currentTarget }) => {
        const selection = getSelection()
        if (!selection?.toString() || !currentTarget.contains(selection.focusNode)) trace.onTrace(trace.name)
      }}
      onKeyDown={(event) => {
        if (event.key !== "Enter" && event.key !== " ") return
        event.preventDefault()
        trace.onTrace(trace.name)
      }}
    >
      {children}
    </b>
  )
}

/** Flags a changed value. If `isClosed`, it also flags changes hidden inside the collapsed branch. */
function ChangeMarker({ trace, isClosed = false }: { trace?: Trace; isClosed?: boolean }) {
  if (!trace) return null
  const change = trace.changes.get(trace.name)
  if (!change) return isClosed && hasChangesIn(trace.changes, trace.name) && <mark>contains changes</mark>
  return (
    <mark>{change.before === undefined ? "new" : <Masked text={`was ${brief(change.before, 40)}`} />}</mark>
  )
}

function Text({ text, trace }: { text: string; trace?: Trace }) {
  const [shown, setShown] = useState(CHARS_PER_CHUNK)
  return (
    <>
      <LineageTrigger trace={trace} className="text">
        <Masked text={text.slice(0, shown)} quote='"' />
      </LineageTrigger>
      <ChangeMarker trace={trace} />
      {text.length > shown && (
        <button className="link" onClick={() => setShown(shown * 10)}>
          {count(text.length - shown)} more characters
        </button>
      )}
    </>
  )
}

/** Loads a large value from the payload store on demand. A file's name is fetched in advance. */
function StoredPayload({ name, size, trace }: { name: string; size: number; trace?: Trace }) {
  const url = useContext(PayloadUrlContext)(name)
  const reader = useReader()
  const [found, setFound] = useState<{ value: Json } | { file: FileInfo }>()
  const [metadata, setMetadata] = useState<{ name: string; type: string }>()
  const [isLoading, setLoading] = useState(false)
  useEffect(() => {
    const stop = new AbortController()
    fetchPayloadMetadata(url, stop.signal, reader.reason).then(setMetadata, () => {}) // The value can still be loaded.
    return () => stop.abort()
  }, [url, reader])
  if (found)
    return "file" in found ? (
      <FileInfoView fileInfo={found.file} />
    ) : (
      <Value value={found.value} open={1} trace={trace} />
    )
  const load = async ({ isSaved = false } = {}) => {
    setLoading(true)
    try {
      const next = await fetchPayload(url, reader)
      setFound(next)
      if (isSaved && "file" in next) save(next.file)
    } catch (error) {
      showToast(`Could not load the value: ${(error as Error).message}`, { bad: true })
    }
    setLoading(false)
  }
  const loading = (
    <button className="link" disabled={isLoading} onClick={() => void load()}>
      {isLoading ? "Loading…" : metadata ? "Preview" : "Load"} {!metadata && bytes(size)}
    </button>
  )
  if (!metadata) return loading
  return (
    <span className="file">
      <SaveButton name={metadata.name} onSave={() => void load({ isSaved: true })} />
      <small>
        {[metadata.type, bytes(size)].filter(Boolean).join(", ")}{" "}
        {(isLoading || metadata.type.startsWith("image/")) && loading}
      </small>
    </span>
  )
}

function Branch({ value, open, trace }: ValueProps & { value: Json[] | { [key: string]: Json } }) {
  const entries = Object.entries(value)
  const isList = Array.isArray(value)
  const [isOpen, setOpen] = useState(open > 0 && entries.length <= ENTRIES_PER_CHUNK)
  const [shown, setShown] = useState(ENTRIES_PER_CHUNK)
  const [left, right] = isList ? "[]" : "{}"
  if (!entries.length)
    return (
      <>
        <span>{left + right}</span>
        <ChangeMarker trace={trace} />
      </>
    )
  if (!isOpen)
    return (
      <>
        <button className="link" aria-expanded="false" onClick={() => setOpen(true)}>
          {left} {pluralize(entries.length, isList ? "item" : "field")} {right}
        </button>
        <ChangeMarker trace={trace} isClosed />
      </>
    )
  return (
    <>
      <button className="link" aria-expanded="true" aria-label="Collapse" onClick={() => setOpen(false)}>
        {left}
      </button>
      <ChangeMarker trace={trace} />
      <ul>
        {entries.slice(0, shown).map(([key, item]) => {
          const part = trace && { ...trace, name: memberOf(trace.name, isList ? Number(key) : key) }
          // A container's key opens its lineage.
          const isContainer = typeof item === "object" && item !== null && !isLongNumber(item)
          return (
            <li key={key}>
              <LineageTrigger trace={isContainer ? part : undefined} className="key">
                {isList ? key : `${key}:`}
              </LineageTrigger>{" "}
              <Value value={item} open={open - 1} trace={part} />
            </li>
          )
        })}
        {entries.length > shown && (
          <li>
            <button className="link" onClick={() => setShown(shown + ENTRIES_PER_CHUNK * 5)}>
              {count(entries.length - shown)} more
            </button>
          </li>
        )}
      </ul>
      {right}
    </>
  )
}
