/** Displays values for approvers who may not know JSON: strings as text, records as tables, and images inline. */

import { useContext, useEffect, useState } from "react"
import type { Json } from "../../api"
import { type FileInfo, fetchPayload } from "../../files"
import { isFile, isLongNumber, isStored } from "../../json"
import { Masked } from "../../masks/Masked"
import { useReader } from "../../masks/RevealScope"
import { FileView, FileInfoView } from "../../components/FileView"
import { JsonView, PayloadUrlContext } from "../../components/JsonView"

/** A value that exceeds these limits is shown as a collapsible JSON tree. */
const ROWS_MAX = 50
const COLUMNS_MAX = 8
const DEPTH_MAX = 3
const TEXT_MAX = 20_000
/** Stored payloads up to this size, such as photos, are loaded automatically. */
const AUTO_FETCH_BYTES_MAX = 16 * 2 ** 20

type Fields = Record<string, Json>

export function ReviewValues({ values, label }: { values: { name: string; value: Json }[]; label?: string }) {
  if (!values.length) return null
  const list = (
    <dl className="shown">
      {values.map(({ name, value }, place) => (
        <div key={place}>
          <dt>{name}</dt>
          <dd>
            <Value name={name} value={value} depth={0} />
          </dd>
        </div>
      ))}
    </dl>
  )
  return label ? (
    <section className="card" aria-label={label}>
      {list}
    </section>
  ) : (
    list
  )
}

const isRecord = (value: Json): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isLeaf(value)

const isLeaf = (value: Json) =>
  typeof value !== "object" || value === null || isLongNumber(value) || isFile(value) || isStored(value)

interface ValueProps {
  name: string
  value: Json
  depth: number
}

function Value({ name, value, depth }: ValueProps) {
  const { reason } = useReader()
  if (value === null || value === "") return <em>–</em>
  if (typeof value === "boolean") return value ? "Yes" : "No"
  if (typeof value === "number") return `${value}`
  if (isLongNumber(value)) return value.rawJSON
  if (typeof value === "string")
    return value.length > TEXT_MAX ? (
      <JsonView value={value} name={name} />
    ) : (
      <span className="prose">
        <Masked text={value} />
      </span>
    )
  if (isFile(value)) return <FileView file={value} />
  if (isStored(value) && (value.bytes ?? Infinity) <= AUTO_FETCH_BYTES_MAX && depth < DEPTH_MAX)
    return (
      <FetchedValue
        key={`${value.$payload} ${reason}`}
        name={name}
        value={value}
        payload={value.$payload}
        depth={depth}
      />
    )
  const entries = Object.entries(value as Json[] | Fields)
  if (!entries.length) return <em>None</em>
  if (isStored(value) || entries.length > ROWS_MAX || depth >= DEPTH_MAX)
    return <JsonView value={value} name={name} open={1} />
  if (Array.isArray(value)) return <List name={name} items={value} depth={depth + 1} />
  return (
    <dl className="record">
      {entries.map(([key, item]) => (
        <div key={key}>
          <dt>{key}</dt>
          <dd>
            <Value name={`${name}: ${key}`} value={item} depth={depth + 1} />
          </dd>
        </div>
      ))}
    </dl>
  )
}

function List({ name, items, depth }: { name: string; items: Json[]; depth: number }) {
  const rows = items.filter(isRecord).filter((row) => Object.values(row).every(isLeaf))
  const columns = [...new Set(rows.flatMap(Object.keys))]
  if (rows.length < items.length || !columns.length || columns.length > COLUMNS_MAX)
    return (
      <ul>
        {items.map((item, place) => (
          <li key={place}>
            <Value name={`${name} ${place + 1}`} value={item} depth={depth} />
          </li>
        ))}
      </ul>
    )
  return (
    <div className="wide" tabIndex={0} role="group" aria-label={name}>
      <table className="plain">
        <thead>
          <tr>
            {columns.map((column) => (
              <th key={column} scope="col">
                {column}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, place) => (
            <tr key={place}>
              {columns.map((column) => (
                <td key={column}>
                  <Value name={`${name} ${place + 1}: ${column}`} value={row[column] ?? null} depth={depth} />
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}

function FetchedValue({ name, value, payload, depth }: ValueProps & { payload: string }) {
  const [found, setFound] = useState<{ value: Json } | { file: FileInfo } | "failed">()
  const url = useContext(PayloadUrlContext)(payload)
  const reader = useReader()
  useEffect(() => void fetchPayload(url, reader).then(setFound, () => setFound("failed")), [url, reader])
  if (!found) return <em>Loading…</em>
  if (found === "failed") return <JsonView value={value} name={name} /> // this view has a retry button
  return "file" in found ? (
    <FileInfoView fileInfo={found.file} />
  ) : (
    <Value name={name} value={found.value} depth={depth} />
  )
}
