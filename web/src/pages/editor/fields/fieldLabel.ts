/** Converts the key of a step's setting to its label. */

const ACRONYMS = /\b(url|uri|id|sql|http|json|csv|xml|html|api|ttl|tls|qos|cc|bcc|utc|ca|sasl)(s?)\b/g
const UNITS: Record<string, string> = { s: "seconds", ms: "milliseconds" }

/** `base_url` becomes "Base URL", and `timeout_s` becomes "Timeout (seconds)". */
export const fieldLabel = (key: string) =>
  key
    .replace(/_(s|ms)$/, (_, unit: string) => ` (${UNITS[unit]})`)
    .replaceAll("_", " ")
    .replace(ACRONYMS, (_, acronym: string, plural: string) => acronym.toUpperCase() + plural)
    .replace(/^./, (first) => first.toUpperCase())
