/** The price list, and changes to its rows. */

export const PRICES_PATH = "/v1/cost/prices"

export interface NodePrice {
  labels: Record<string, string>
  per_hour: string
  /** The share of the price for each resource. The default is half CPU and half memory. */
  parts?: Record<string, string>
  valid_from: string | null
}

export interface MeterPrice {
  name: string
  price: string
  per: number
  valid_from: string | null
}

export type Price = NodePrice | MeterPrice

export interface PriceList {
  currency: string | null
  nodes: NodePrice[]
  meters: MeterPrice[]
  revision: number
}

export const NO_PRICES: PriceList = { currency: null, nodes: [], meters: [], revision: 0 }

export const isMeter = (price: Price) => "name" in price

export const formatPairs = (pairs: Record<string, string> = {}) =>
  Object.entries(pairs)
    .map((pair) => pair.join("="))
    .join(", ")

/** Parse text such as `class=gpu, region=eu`. Return undefined if it has another form. */
export function parsePairs(text: string): Record<string, string> | undefined {
  const pairs = text
    .split(/,(?=[^,=]*=)/)
    .filter((part) => part.trim())
    .map((part) => /^\s*([^=\s]+)\s*=\s*(.*?)\s*$/.exec(part)?.slice(1))
  return pairs.every((pair) => !!pair) ? Object.fromEntries(pairs) : undefined
}

/** Return the rows with one added (no `before`), replaced, or removed (no `after`). */
export function withPrice({ nodes, meters }: PriceList, before?: Price, after?: Price) {
  const rows = [...nodes, ...meters]
  const changed = (before ? rows.map((row) => (row === before ? after : row)) : [...rows, after]).filter(
    (row) => !!row,
  )
  return { nodes: changed.filter((row) => !isMeter(row)), meters: changed.filter(isMeter) }
}
