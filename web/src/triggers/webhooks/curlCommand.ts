/** Builds a POSIX shell command that calls a webhook, and signs the request if `openssl` can do so simply. */

import { shellQuote } from "../../format"
import { type CustomSignature, methodsOf, type WebhookDefinition } from "./types"

export type CallSettings = Pick<WebhookDefinition, "methods" | "signature" | "inputs" | "deduplicate_by">

interface Fields {
  [name: string]: Fields | string
}

/** Return placeholder values for the fields of the body or query that the webhook's settings read, if there are any. */
function exampleFields({ inputs, deduplicate_by }: CallSettings, part: "body" | "query"): Fields | undefined {
  const found: Fields = Object.create(null)
  const expressions = `${JSON.stringify(inputs ?? {})} ${deduplicate_by ?? ""}`
  for (const [, path] of expressions.matchAll(new RegExp(String.raw`\b${part}((?:\.\w+\b(?!\())+)`, "g"))) {
    const names = path.slice(1).split(".")
    let parent = found
    for (const name of names.slice(0, -1)) {
      if (typeof parent[name] !== "object") parent[name] = Object.create(null)
      parent = parent[name] as Fields
    }
    parent[names.at(-1)!] ??= "example"
  }
  return Object.keys(found).length ? found : undefined
}

/** The presets that can be expressed as a custom scheme. */
const PRESET_SCHEMES: Record<string, CustomSignature> = {
  github: { header: "X-Hub-Signature-256", hmac: "sha256", prefix: "sha256=" },
  bitbucket: { header: "X-Hub-Signature", hmac: "sha256", prefix: "sha256=" },
  shopify: { header: "X-Shopify-Hmac-Sha256", hmac: "sha256", encoding: "base64" },
  stripe: {
    header: "Stripe-Signature",
    hmac: "sha256",
    prefix: "v1=",
    text: "{timestamp}.{body}",
    timestamp_prefix: "t=",
  },
  slack: {
    header: "X-Slack-Signature",
    hmac: "sha256",
    prefix: "v0=",
    text: "v0:{timestamp}:{body}",
    timestamp_header: "X-Slack-Request-Timestamp",
  },
}

/** Escape text for use between double quotes. `!` is moved outside them, where it cannot expand the history. */
const escape = (text: string) => text.replace(/[\\"$`]/g, "\\$&").replaceAll("!", `"'!'"`)

interface Signing {
  /** Shell commands that run before `curl`. */
  setup: string[]
  /** Header lines, escaped for double quotes. */
  headers: string[]
}

/** Return how to sign a request, or undefined if the scheme is too complex for a short example. */
function signingOf(scheme: CustomSignature, method: string): Signing | undefined {
  const { header, hmac, encoding, prefix = "", text = "{body}", timestamp_prefix = "" } = scheme
  if (!hmac) return { setup: [], headers: [`${escape(header)}: $SECRET`] }
  if (scheme.secret_encoding || /\{(url|form|header:[^}]*)\}/.test(text)) return undefined
  const values: Record<string, string> = {
    "{body}": "${BODY}",
    "{timestamp}": "${TIME}",
    "{method}": method,
    "{{": "{",
    "}}": "}",
  }
  const signed = escape(text).replace(/\{\{|\}\}|\{\w+\}/g, (token) => values[token] ?? token)
  const digest = `openssl dgst -${shellQuote(hmac)} -hmac "$SECRET"`
  const encode = encoding === "base64" ? "-binary | openssl base64 -A" : "| sed 's/.* //'"
  const setup = [`SIGNATURE=$(printf %s "${signed}" | ${digest} ${encode})`]
  const [time, signature] = [`${escape(timestamp_prefix)}$TIME`, `${escape(prefix)}$SIGNATURE`]
  const timeHeader = scheme.timestamp_header ?? (timestamp_prefix && header)
  if (!timeHeader) return { setup, headers: [`${escape(header)}: ${signature}`] }
  return {
    setup: ["TIME=$(date +%s)", ...setup],
    headers:
      timeHeader.toLowerCase() === header.toLowerCase()
        ? [`${escape(header)}: ${time},${signature}`]
        : [`${escape(timeHeader)}: ${time}`, `${escape(header)}: ${signature}`],
  }
}

/** Return the command. If `isSigned`, it reads the signing secret from the shell variable `SECRET`. */
export function curlCommand(url: string, settings: CallSettings): { command: string; isSigned: boolean } {
  const methods = methodsOf(settings)
  const method = methods.includes("POST") ? "POST" : methods[0]
  const hasBody = method !== "GET"
  const body = hasBody ? JSON.stringify(exampleFields(settings, "body") ?? { message: "Hello" }) : ""
  const query = Object.keys(exampleFields(settings, "query") ?? {}).map((name) => `${name}=example`)
  const target = shellQuote(query.length ? `${url}?${query.join("&")}` : url)
  const scheme =
    typeof settings.signature === "string" ? PRESET_SCHEMES[settings.signature] : settings.signature
  const signing = scheme && signingOf(scheme, method)
  const setup = signing?.setup.length ? [`BODY=${shellQuote(body)}`, ...signing.setup] : []
  const parts = [
    hasBody ? `curl -X ${method} ${target}` : `curl ${target}`,
    ...(signing?.headers ?? []).map((line) => `-H "${line}"`),
    ...(hasBody
      ? ["-H 'Content-Type: application/json'", `-d ${setup.length ? '"$BODY"' : shellQuote(body)}`]
      : []),
  ]
  return { command: [...setup, parts.join(" \\\n  ")].join("\n"), isSigned: !!signing }
}
