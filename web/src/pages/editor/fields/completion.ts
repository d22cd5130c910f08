/** Autocompletion for expressions. It uses no grammar, and resolves names, dots and brackets against real values. */

import type { Json } from "../../../api"
import { brief, pluralize } from "../../../format"
import { isFile, isStored } from "../../../json"
import { isName, isObject, type Variables, childOf, childrenOf, quoteKey } from "./paths"
import { placeholderType } from "./resultPlaceholders"

export interface FunctionDoc {
  name: string
  /** The parameter list, such as `text, from, to?`. */
  arguments: string
  gives: string
}

/** The variables and functions that an expression can use. */
export interface CompletionScope {
  level: number
  /** The variables. One without a value is still suggested. */
  names: Variables
  /** The keys of `node`, `inputs`, `secrets` and so on that are known even without a value. */
  keys: Record<string, string[]>
  functions: FunctionDoc[]
  /** The functions that can be called as `x.f()`. */
  methods: FunctionDoc[]
}

export interface CompletionItem {
  label: string
  /** A preview of the value, or a description of the function's result. */
  detail: string
  info?: string
  kind: "value" | "function"
  /** The text that replaces what was typed, starting at `from`. */
  insert: string
  from: number
}

const COMPLETIONS_MAX = 200

export interface Token {
  kind: "number" | "text" | "name" | "sign"
  text: string
  from: number
}

const TOKEN_KINDS = ["number", "text", "name", "sign"] as const
const tokenPattern = (more: string) =>
  new RegExp(
    String.raw`(\d[\d_]*(?:\.\d+)?(?:[eE][+-]?\d+)?)|("(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?)|` +
      String.raw`([\p{L}_$][\p{L}\d_$${more}]*)|(=>|\?\.|\S)`,
    "gsu",
  )
const TOKEN = tokenPattern("")
const LANGUAGE_1_TOKEN = tokenPattern("\\-") // names in language version 1 can contain dashes

export const tokenize = (text: string, level = 2): Token[] =>
  [...text.matchAll(level === 1 ? LANGUAGE_1_TOKEN : TOKEN)].map((found) => ({
    kind: TOKEN_KINDS[found.slice(1).findIndex((group) => group !== undefined)],
    text: found[0],
    from: found.index,
  }))

export function previewValue(value: Json | undefined, width = 40): string {
  if (value === undefined) return ""
  const kind = placeholderType(value)
  if (kind) return kind
  if (typeof value === "string") return brief(JSON.stringify(value.slice(0, width)), width)
  if (Array.isArray(value)) return `[${pluralize(value.length, "item")}]`
  if (!isObject(value) || isFile(value) || isStored(value)) return brief(value, width)
  return `{${brief(Object.keys(value).slice(0, width).join(", "), width)}}`
}

/** The value of a property chain. `root` is set while the chain is a single name. */
interface ResolvedChain {
  value?: Json
  root?: string
}

/** An unclosed bracket: a call on `subject`, an index into `subject`, or any other bracket. */
interface OpenBracket {
  call?: string
  isIndex?: boolean
  subject?: ResolvedChain
  /** The index of the bracket's token. */
  at: number
  parameters: Map<string, Json | undefined>
}

const ELEMENT_PRESERVING_FUNCTIONS = new Set(["filter", "sort", "unique", "reverse", "slice"])
const ELEMENT_RETURNING_FUNCTIONS = new Set(["first", "last", "find"])
const NAMESPACES = new Set(["node", "secrets", "inputs", "variables", "context", "execution", "loop"])
const isDot = (token: Token | undefined) => token?.text === "." || token?.text === "?."

function keyOf(inside: Token[]): string | number | undefined {
  const written = inside.map(({ text }) => text).join("")
  if (/^-?\d+$/.test(written)) return Number(written)
  if (inside.length === 1 && inside[0].kind === "text") return written.slice(1, -1).replace(/\\(.)/g, "$1")
  return undefined
}

/** Scan the tokens, and return the value of the last property chain and the unclosed brackets. */
function resolveTokens(
  tokens: Token[],
  names: Variables,
): { reached: ResolvedChain | undefined; open: OpenBracket[] } {
  const open: OpenBracket[] = []
  let reached: ResolvedChain | undefined
  let receiver: ResolvedChain | undefined
  for (const [at, { kind, text }] of tokens.entries()) {
    const before = tokens[at - 1]
    const inner = open.at(-1)
    if (kind === "name") {
      receiver = isDot(before) ? (reached ?? {}) : undefined
      const bound = open.findLast(({ parameters }) => parameters.has(text))
      if (receiver) reached = { value: childOf(receiver.value, text) }
      else if (bound) reached = { value: bound.parameters.get(text) }
      else if (Object.hasOwn(names, text)) reached = { value: names[text], root: text }
      else reached = { value: childOf(names.input, text) }
    } else if (kind !== "sign") reached = {}
    else if ("([{".includes(text)) {
      const call = text === "(" && before?.kind === "name" ? before.text : undefined
      const isIndex = text === "[" && !!reached
      open.push({ call, isIndex, subject: call ? receiver : reached, at, parameters: new Map() })
      reached = undefined
    } else if (")]}".includes(text)) {
      open.pop()
      const subject = (inner?.subject ?? reached)?.value
      const key = inner?.isIndex ? keyOf(tokens.slice(inner.at + 1, at)) : undefined
      if (inner?.isIndex) reached = { value: childOf(subject, key ?? 0) }
      else if (ELEMENT_PRESERVING_FUNCTIONS.has(inner?.call ?? "")) reached = { value: subject }
      else
        reached = {
          value: ELEMENT_RETURNING_FUNCTIONS.has(inner?.call ?? "") ? childOf(subject, 0) : undefined,
        }
    } else if (!isDot(tokens[at])) {
      if (text === "," && inner?.call) inner.subject ??= reached
      if (text === "=>" && inner) {
        const start =
          before?.text === ")" ? tokens.slice(0, at).findLastIndex((one) => one.text === "(") : at - 1
        const named = tokens.slice(start, at).filter((one) => one.kind === "name")
        const element = inner.call === "reduce" ? 1 : 0
        for (const [index, one] of named.entries())
          inner.parameters.set(one.text, index === element ? childOf(inner.subject?.value, 0) : undefined)
      }
      reached = undefined
    }
  }
  return { reached, open }
}

function fieldsOf({ value, root }: ResolvedChain, scope: CompletionScope): [string, Json | undefined][] {
  const found = new Map<string, Json | undefined>()
  if (!Array.isArray(value)) for (const [key, part] of childrenOf(value)) found.set(String(key), part)
  for (const key of (root && scope.keys[root]) || []) if (!found.has(key)) found.set(key, undefined)
  return [...found]
}

/** Filter and rank completions. Prefix matches come first, and values also match by substring. */
function rankMatches(items: CompletionItem[], typed: string): CompletionItem[] {
  const word = typed.toLowerCase()
  const rank = ({ label, kind }: CompletionItem) => {
    if (label === typed) return 0
    if (label.toLowerCase().startsWith(word)) return kind === "value" ? 1 : 2
    return kind === "value" && word.length > 1 && label.toLowerCase().includes(word) ? 3 : -1
  }
  return [0, 1, 2, 3].flatMap((one) => items.filter((item) => rank(item) === one)).slice(0, COMPLETIONS_MAX)
}

/**
 * Return the completions for `text`, an expression up to the cursor.
 *
 * Top-level names are suggested only once the user has started to type one, unless `isExplicit` is set.
 */
export function completionsFor(
  text: string,
  scope: CompletionScope,
  { isExplicit = false, quote = '"' } = {},
): CompletionItem[] {
  const { level, names } = scope
  const tokens = tokenize(text, level)
  const last = tokens.at(-1)
  const touches = !!last && last.from + last.text.length === text.length
  const value = (label: string, part: Json | undefined, from: number, insert = label): CompletionItem => ({
    label,
    detail: previewValue(part),
    kind: "value",
    insert,
    from,
  })
  const functionItem =
    (from: number) =>
    (doc: FunctionDoc): CompletionItem => ({
      label: doc.name,
      detail: doc.gives,
      info: `${doc.name}(${doc.arguments}): ${doc.gives}`,
      kind: "function",
      insert: doc.name + (doc.arguments ? "(" : "()"),
      from,
    })

  const isInText = touches && last.kind === "text" && !/^(["'])(?:[^\\]|\\.)*\1$/s.test(last.text)
  const typed = touches && (last.kind === "name" || isInText) ? tokens.pop()! : undefined
  const from = typed?.from ?? text.length
  const before = tokens.at(-1)
  const { reached, open } = resolveTokens(tokens, names)
  const inner = open.at(-1)

  if (before?.text === "[" && inner?.isIndex && (isInText || !typed) && level === 2) {
    if (inner.subject!.root === "secrets") return []
    const items = fieldsOf(inner.subject!, scope).map(([key, part]) =>
      value(key, part, from, `${quoteKey(key, typed?.text[0] ?? quote)}]`),
    )
    return rankMatches(items, typed?.text.slice(1) ?? "")
  }
  if (isInText) return []
  const word = typed?.text ?? ""

  if (isDot(before)) {
    if (!reached) return []
    const dot = before!.from
    const offers = fieldsOf(reached, scope).map(([key, part]) =>
      level === 1 || isName(key)
        ? value(key, part, from)
        : value(key, part, dot, `[${quoteKey(key, quote)}]`),
    )
    if (Array.isArray(reached.value) && reached.value.length)
      offers.push(value("[0]", reached.value[0], level === 1 ? from : dot))
    const isOnlyFields =
      NAMESPACES.has(reached.root ?? "") ||
      (!word && !isExplicit && (isObject(reached.value) || reached.value === undefined))
    const methods = scope.methods.map(functionItem(from)).map((item, index) => {
      const isAlone = /^\w+$/.test(scope.methods[index].arguments)
      return isAlone ? { ...item, insert: `${item.insert})` } : item
    })
    return rankMatches(isOnlyFields ? offers : [...offers, ...methods], word)
  }

  const isWord = before?.kind === "name" && ["and", "or", "not", "in"].includes(before.text)
  if ((reached && !isWord) || (!word && !isExplicit)) return [] // only an operator can follow a value
  const roots = new Map([...open.flatMap(({ parameters }) => [...parameters]), ...Object.entries(names)])
  for (const [key, part] of isObject(names.input) ? childrenOf(names.input) : [])
    if (isName(String(key)) && !roots.has(String(key))) roots.set(String(key), part)
  if (word) for (const one of ["true", "false", "null"]) roots.set(one, undefined)
  const offers = [...roots].map(([name, part]) => value(name, part, from))
  return rankMatches([...offers, ...scope.functions.map(functionItem(from))], word)
}

const parseFunctionDocs = (rows: string[]): FunctionDoc[] =>
  rows.map((row) => {
    const [name, given, gives] = row.split("|")
    return { name, arguments: given, gives }
  })

/** The functions and methods of the original engine. This set is frozen. */
export const LANGUAGE_1_BUILTINS = {
  functions: parseFunctionDocs([
    "sum|numbers, …|sum of an array or of the arguments",
    "avg|numbers, …|average of an array or of the arguments",
    "min|numbers, …|smallest of an array or of the arguments",
    "max|numbers, …|largest of an array or of the arguments",
    "round|number|nearest integer",
    "floor|number|number rounded down",
    "ceil|number|number rounded up",
    "abs|number|absolute value",
    "sqrt|number|square root",
    "pow|a, b|a to the power of b",
    "map|array, expression|result of the expression for each item",
    "sort|array|sorted array",
    "reverse|array|elements in reverse order",
    "unique|array|array without duplicates",
    "flatten|array|nested arrays merged into one",
    "slice|array, a, b?|elements from index a up to, but not including, b",
    "sample|array, count|random sample of the elements",
    "zip|arrays, …|elements of the arrays, grouped by index",
  ]),
  methods: parseFunctionDocs([
    "toUpperCase|text|text in uppercase",
    "toLowerCase|text|text in lowercase",
    "trim|text|text without leading and trailing whitespace",
    "reverse|array|elements in reverse order",
    "first|array|first element",
    "last|array|last element",
    "includes|whole, part|whether it contains the substring or element",
    "startsWith|text, start|whether the text starts with the prefix",
    "endsWith|text, end|whether the text ends with the suffix",
    "replace|text, old, new|text with every occurrence replaced",
    "split|text, separator|text split at each separator",
    "join|array, separator|elements joined with a separator",
  ]),
}
