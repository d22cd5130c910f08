/** Reads the function and the source files from the definition of a code workflow. */

import type { Definition } from "../api"

/** Return the text of each source file by name. */
export function sourceFilesOf(definition: Definition | undefined): Map<string, string> {
  const { source } = definition ?? {}
  const entries = source && typeof source === "object" ? Object.entries(source) : []
  return new Map(entries.filter(([, text]) => typeof text === "string"))
}

/** Return the step that runs the workflow's function. A custom step type named `code` has no `call` port. */
export const functionStepOf = (definition: Definition | undefined) =>
  definition?.language === 2 && definition.edges?.[0]?.sourceHandle === "call"
    ? definition.nodes?.find(({ id, type }) => type === "code" && id === definition.edges![0].source)
    : undefined

export const declaredHandlersOf = (definition: Definition | undefined) =>
  (definition?.types as { handlers?: Record<string, { kind: string }> } | undefined)?.handlers

/** Return the definition with the kind of each handler as the type of its step, which is stored as a `wait_signal`. */
export function withHandlerSteps(definition: Definition): Definition {
  const handlers = declaredHandlersOf(definition)
  if (!handlers) return definition
  const nodes = definition.nodes?.map((node) => {
    const name = `${node.data?.name}`
    const isHandler = node.type === "wait_signal" && Object.hasOwn(handlers, name)
    return isHandler ? { ...node, type: `${handlers[name].kind} handler` } : node
  })
  return { ...definition, nodes }
}

/** Return the `file:line` with which the function's error messages start. */
export const locationIn = (message: string | undefined) => /^(.+?:\d+): /.exec(message ?? "")?.[1]

export interface Token {
  text: string
  kind?: "comment" | "string" | "keyword"
}

const KEYWORDS =
  "and as assert async await break class continue def del elif else except finally for from global if import in " +
  "is lambda nonlocal not or pass raise return try while with yield None True False"
const STRING = /"""[^]*?(?:"""|$)|'''[^]*?(?:'''|$)|"(?:\\.|[^"\\\n])*"?|'(?:\\.|[^'\\\n])*'?/
const TOKEN = new RegExp(`(#.*)|(${STRING.source})|\\b(${KEYWORDS.replaceAll(" ", "|")})\\b`)
const KINDS = [undefined, "comment", "string", "keyword"] as const

/** Split Python source into lines of tokens, for syntax highlighting. */
export function tokenize(source: string): Token[][] {
  const lines: Token[][] = [[]]
  const parts = source.replace(/\r\n?/g, "\n").replace(/\n$/, "").split(TOKEN)
  parts.forEach((part, index) =>
    part?.split("\n").forEach((text, line) => {
      if (line) lines.push([])
      if (text) lines.at(-1)!.push({ text, kind: KINDS[index % KINDS.length] })
    }),
  )
  return lines
}
