/** Shows HTTP requests and responses. Their content comes from outside, so it is only ever rendered as plain text. */

import type { ReactNode } from "react"
import type { Json } from "../../api"
import { CopyButton } from "../../components/basics"
import { textOf } from "../../json"
import type { Delivery, HttpRequest } from "./types"
import "../triggers.css"

/** A titled block of text or JSON, with a copy button. */
export function TextBlock({ title, value, hint }: { title: string; value: Json; hint?: ReactNode }) {
  const text = typeof value === "string" ? value : JSON.stringify(value, null, 2)
  return (
    <div className="text-block">
      <span className="strong">{title}</span>
      <div className="command to-copy">
        <pre role="group" aria-label={title} tabIndex={0}>
          {text}
        </pre>
        <CopyButton
          text={text}
          label={`Copy ${title.replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase())}`}
        />
      </div>
      {hint && <small>{hint}</small>}
    </div>
  )
}

const formatPairs = (pairs: Record<string, Json> = {}) =>
  Object.entries(pairs)
    .map(([name, value]) => `${name}: ${textOf(value)}`)
    .join("\n")

const OptionalBlock = ({ title, value }: { title: string; value: Json | undefined }) =>
  value !== undefined && value !== null && value !== "" && <TextBlock title={title} value={value} />

export const RequestView = ({ request: { headers, query, body } }: { request: HttpRequest }) => (
  <>
    <OptionalBlock title="Request headers" value={formatPairs(headers)} />
    <OptionalBlock title="Query parameters" value={formatPairs(query)} />
    <OptionalBlock title="Request body" value={body} />
  </>
)

export const ResponseView = ({
  response: { headers, body },
}: {
  response: Delivery["response"] & object
}) => (
  <>
    <OptionalBlock title="Response headers" value={formatPairs(headers)} />
    {body ? <TextBlock title="Response body" value={body} /> : <p>No response body was stored.</p>}
  </>
)
