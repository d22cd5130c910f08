/** Abbreviates the files in a value that is edited as text, because their base64 would fill the field. */

import type { Json } from "../../api"
import { isFile, isLongNumber } from "../../json"

const SHOWN_BASE64 = 200

export class FileAbbreviator {
  private readonly whole = new Map<string, string>()

  /** Replace long file contents with placeholders such as `iVBORw0KGgoAAAANSUhE… (1)`, which are not valid base64. */
  shorten(value: Json | undefined): Json | undefined {
    return mapObjects(value, (one) => {
      if (!isFile(one) || one.$bytes.length <= SHOWN_BASE64) return undefined
      const known = [...this.whole].find(([, text]) => text === one.$bytes)?.[0]
      const short = known ?? `${one.$bytes.slice(0, 20)}… (${this.whole.size + 1})`
      this.whole.set(short, one.$bytes)
      return { ...one, $bytes: short }
    })
  }

  /** Return an error message if the text has a placeholder that this instance did not create, and otherwise "". */
  findError(text: string): string {
    const lost = [...text.matchAll(/"\$bytes": *"([^"]*…[^"]*)"/g)].some(
      ([, short]) => !this.whole.has(short),
    )
    return lost ? "This value contains a shortened file. Copy the complete value from its source." : ""
  }

  /** Replace the placeholders with the original file contents. */
  restore(value: Json | undefined): Json | undefined {
    if (!this.whole.size) return value
    return mapObjects(value, (one) => {
      const whole = typeof one.$bytes === "string" && this.whole.get(one.$bytes)
      return whole ? { ...one, $bytes: whole } : undefined
    })
  }
}

/** Return a copy in which each object is replaced by the result of `change`, unless that is undefined. */
function mapObjects(
  value: Json | undefined,
  change: (one: { [key: string]: Json }) => Json | undefined,
): Json | undefined {
  if (typeof value !== "object" || value === null || isLongNumber(value)) return value
  if (Array.isArray(value)) return value.map((item) => mapObjects(item, change)!)
  return (
    change(value) ??
    Object.fromEntries(Object.entries(value).map(([name, item]) => [name, mapObjects(item, change)!]))
  )
}
