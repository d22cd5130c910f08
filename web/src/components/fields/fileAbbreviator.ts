/** The files of a value that is edited as text, by how they begin: nobody edits base64, and it would fill the field. */

import type { Json } from "../../api"
import { isFile, isLongNumber } from "../../json"

const SHOWN_BASE64 = 200

export class FileAbbreviator {
  private readonly whole = new Map<string, string>()

  /** `iVBORw0KGgoAAAANSUhE… (1)`, which is no base64. */
  shorten(value: Json | undefined): Json | undefined {
    return mapObjects(value, (one) => {
      if (!isFile(one) || one.$bytes.length <= SHOWN_BASE64) return undefined
      const known = [...this.whole].find(([, text]) => text === one.$bytes)?.[0]
      const short = known ?? `${one.$bytes.slice(0, 20)}… (${this.whole.size + 1})`
      this.whole.set(short, one.$bytes)
      return { ...one, $bytes: short }
    })
  }

  /** What is wrong with a text that has such a beginning from elsewhere. */
  faultIn(text: string): string {
    const lost = [...text.matchAll(/"\$bytes": *"([^"]*…[^"]*)"/g)].some(
      ([, short]) => !this.whole.has(short),
    )
    return lost ? "Of a file in it there is only the beginning: copy it from where it is shown whole." : ""
  }

  /** What was shortened, whole again. */
  restore(value: Json | undefined): Json | undefined {
    if (!this.whole.size) return value
    return mapObjects(value, (one) => {
      const whole = typeof one.$bytes === "string" && this.whole.get(one.$bytes)
      return whole ? { ...one, $bytes: whole } : undefined
    })
  }
}

/** A copy in which `change` has replaced the objects that it gives something for. */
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
