/** User-facing names for the types of declared fields, and edits that keep a declaration consistent. */

import type { Definition, InputDeclaration, Json } from "../../../api"
import { count } from "../../../format"
import { textOf } from "../../../json"
import { numberOf } from "../../../components/fields/Fields"

export type DeclaredFields = Record<string, InputDeclaration>

/** These limits mirror the server's validation of inputs. */
export const INPUTS_MAX = 1000
export const CHOICES_MAX = 1000
export const TITLE_MAX = 200

export const INPUT_KINDS: { word: string; type: string; format?: string; level: number }[] = [
  { word: "text", type: "string", level: 1 },
  { word: "multiline text", type: "string", format: "lines", level: 2 },
  { word: "number", type: "number", level: 1 },
  { word: "yes or no", type: "boolean", level: 1 },
  { word: "date", type: "string", format: "date", level: 2 },
  { word: "date and time", type: "string", format: "datetime", level: 2 },
  { word: "file", type: "bytes", level: 2 },
  { word: "list", type: "array", level: 1 },
  { word: "object", type: "object", level: 1 },
  { word: "any type", type: "any", level: 1 },
]

/** Return the user-facing name of a declaration's type. An unknown type is shown as written. */
export function kindOf({ type, format }: InputDeclaration): string {
  const effectiveType = type ?? (format ? "string" : "any")
  const found = INPUT_KINDS.find(
    (kind) => kind.type === effectiveType && kind.format === (format ?? undefined),
  )
  return found?.word ?? [textOf(effectiveType), textOf(format ?? undefined)].join(" ").trim()
}

export const takesChoices = (declaration: InputDeclaration) =>
  ["text", "number", "list", "any type"].includes(kindOf(declaration))

/** Apply changes, and drop undefined keys. Language version 1 ignores all inputs if one has an unknown key. */
export const updateDeclaration = (
  declaration: InputDeclaration,
  changes: InputDeclaration,
): InputDeclaration =>
  Object.fromEntries(
    Object.entries({ ...declaration, ...changes }).filter(([, value]) => value !== undefined),
  )

/** Change the type of a declaration. Its default and choices are retained if they fit the new type. */
export function withKind(declaration: InputDeclaration, word: string): InputDeclaration {
  const { type, format } = INPUT_KINDS.find((kind) => kind.word === word)!
  const fits = (value: Json | undefined) =>
    type === "any" ||
    (type === "array"
      ? Array.isArray(value)
      : typeof value === type && type !== "object" && !format?.startsWith("date"))
  const { choices, default: preset } = declaration
  const retainsChoices =
    takesChoices({ type, format }) && Array.isArray(choices) && (type === "array" || choices.every(fits))
  return updateDeclaration(declaration, {
    type,
    format,
    choices: retainsChoices ? choices : undefined,
    default: fits(preset) ? preset : undefined,
  })
}

/** Parse one choice per line. A line is a number if the field is numeric, or if that choice already was one. */
export function parseChoices(text: string, { type, choices }: InputDeclaration): Json[] | undefined {
  const numbers = new Set(
    Array.isArray(choices) ? choices.filter((one) => typeof one !== "string").map(textOf) : [],
  )
  const lines = text.split(/\r?\n/).flatMap((line) => line.trim() || [])
  const isNumber = (line: string) => type === "number" || numbers.has(line)
  return lines.length ? lines.map((line) => (isNumber(line) ? numberOf(line)! : line)) : undefined
}

export const titleLengthError = (text: string) =>
  [...text].length > TITLE_MAX
    ? `This text has ${count([...text].length)} characters. The limit is ${TITLE_MAX}.`
    : ""

export function choicesError({ type, choices }: InputDeclaration): string {
  if (!Array.isArray(choices)) return ""
  if (choices.length > CHOICES_MAX)
    return `There are ${count(choices.length)} choices. The limit is ${count(CHOICES_MAX)}.`
  const seen = new Set<string>()
  for (const choice of choices) {
    const written = JSON.stringify(choice)
    if (seen.has(written)) return `${textOf(choice)} is listed twice.`
    if (type === "number" && typeof choice === "string") return `${choice} is not a number.`
    if (titleLengthError(textOf(choice))) return `A choice can have at most ${TITLE_MAX} characters.`
    seen.add(written)
  }
  return ""
}

export function freeName(declared: DeclaredFields, stem: string): string {
  let number = 1
  while (Object.hasOwn(declared, `${stem}_${number}`)) number++
  return `${stem}_${number}`
}

/** Move an input's pinned value to its new name, or remove the value if `next` is absent. */
export function renamePinnedInput(rest: Definition, name: string, next?: string): Definition {
  const samples = rest._samples as { inputs?: Record<string, Json> } | undefined
  if (!samples?.inputs || !Object.hasOwn(samples.inputs, name)) return rest
  const entries = Object.entries(samples.inputs).flatMap(([key, value]) =>
    key === name ? (next ? [[next, value]] : []) : key === next ? [] : [[key, value]],
  )
  return { ...rest, _samples: { ...samples, inputs: Object.fromEntries(entries) } }
}
