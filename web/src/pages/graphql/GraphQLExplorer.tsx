/** The GraphQL explorer: a document and its variables on one side, and the response or schema on the other. */

import {
  buildClientSchema,
  getIntrospectionQuery,
  type GraphQLSchema,
  type IntrospectionQuery,
} from "graphql"
import { Copy, Play, Square } from "lucide-react"
import { type KeyboardEvent, useCallback, useEffect, useMemo, useRef, useState } from "react"
import { Problem } from "../../api"
import { useQuery } from "../../live"
import { ShowButton, RevealScope } from "../../masks/RevealScope"
import { runWithToast, copy, Empty, ProblemNote, Tabs } from "../../components/basics"
import { useSession } from "../../session"
import { ResponsePanel } from "./ResponsePanel"
import { GraphQLEditor, type EditorHandle } from "./GraphQLEditor"
import { type Example, EXAMPLES, variablesOf } from "./examples"
import type { DocumentDraft } from "./fields"
import {
  parseResponse,
  asCurl,
  sendOperation,
  parseOperations,
  type GraphQLRequest,
  parseVariables,
} from "./requests"
import { SchemaBrowser, type SchemaLocation } from "./SchemaBrowser"
import { isRunning, useRun } from "./useRun"
import "./page.css"

const TABS = [
  ["answer", "Response"],
  ["schema", "Schema"],
] as const

interface Workspace {
  draft: DocumentDraft
  /** The draft as it was loaded from an example or the schema browser, before any edits. */
  given?: DocumentDraft
  /** The user's own draft, saved when another one replaced it. */
  aside?: DocumentDraft
}

/**
 * The editor's contents, which survive navigation to other pages.
 *
 * A document may contain secrets, so it is never written to the URL or to browser storage.
 */
let savedWorkspace: Workspace | undefined
let cachedSchema: GraphQLSchema | undefined

async function readSchema<T>(_path: string, signal?: AbortSignal): Promise<T> {
  if (!cachedSchema) {
    const query = getIntrospectionQuery()
    const { data, errors } = parseResponse(
      await sendOperation({ kind: "query", body: { query } }, { signal }),
    )
    if (!data)
      throw new Problem(500, "unknown", errors?.[0].message ?? "", errors?.[0].extensions?.what_to_do)
    cachedSchema = buildClientSchema(data as unknown as IntrospectionQuery)
  }
  return cachedSchema as T
}

const isEdited = ({ draft, given }: Workspace) =>
  !!draft.text.trim() && (draft.text !== given?.text || draft.variables !== given.variables)

export default function GraphQLExplorer() {
  return (
    <RevealScope>
      <ExplorerContent />
    </RevealScope>
  )
}

function ExplorerContent() {
  const { who } = useSession()
  const examples = EXAMPLES.filter(({ may }) => may.every((one) => who.permissions.includes(one)))
  const [workspace, setWorkspace] = useState<Workspace>(() => {
    const draft = { text: examples[0]?.text ?? "", variables: "" }
    return savedWorkspace ?? { draft, given: draft }
  })
  useEffect(() => void (savedWorkspace = workspace), [workspace])
  const { text, variables } = workspace.draft
  const write = (part: Partial<DocumentDraft>) =>
    setWorkspace((workspace) => ({ ...workspace, draft: { ...workspace.draft, ...part } }))
  const loadDraft = useCallback(
    (draft: DocumentDraft) =>
      setWorkspace((workspace) => ({
        draft,
        given: draft,
        aside: isEdited(workspace) ? workspace.draft : workspace.aside,
      })),
    [],
  )
  const choices = useRef(0)
  async function choose(example: Example) {
    const mine = ++choices.current
    const variables = await variablesOf(example)
    if (mine === choices.current) loadDraft({ text: example.text, variables })
  }

  const { data: schema, error } = useQuery<GraphQLSchema>("schema", {
    live: false,
    gap_ms: 2000,
    by: readSchema,
  })
  const { run, start, stop } = useRun()
  const [tab, setTab] = useState<(typeof TABS)[number][0]>("answer")
  const [lookup, setLookup] = useState<SchemaLocation>()
  const editor = useRef<EditorHandle>(null)
  const variablesField = useRef<HTMLTextAreaElement>(null)
  const results = useRef<HTMLElement>(null)
  const goTo = useCallback((line: number, column: number) => editor.current?.goTo(line, column), [])

  // While the document does not parse, use the last valid list of operations.
  const parsed = useMemo(() => parseOperations(text), [text])
  const [operations, setOperations] = useState(parsed ?? [])
  if (parsed && parsed !== operations) setOperations(parsed)
  const [name, setName] = useState("")
  const operation = operations.find((one) => one.name === name) ?? operations[0]
  const values = useMemo(() => parseVariables(variables), [variables])

  /** Build the request. If a field is invalid, focus it and return undefined. */
  function buildRequest(): GraphQLRequest | undefined {
    if (values.problem) return void variablesField.current?.focus()
    if (!text.trim()) return void goTo(1, 1)
    const operationName = (operations.length > 1 && operation.name) || undefined
    const kind = (parsed && operation?.kind) || "query"
    return { kind, body: { query: text, variables: values.value, operationName } }
  }
  function send() {
    const next = buildRequest()
    if (!next) return
    start(next)
    setTab("answer")
    results.current?.scrollIntoView({ block: "nearest" }) // the results are below the editor on narrow screens
  }
  function copyCurl(button: HTMLElement) {
    const next = buildRequest()
    const to = { origin: location.origin, tenant: who.tenant, needsLogin: who.method !== "none" }
    if (next)
      void runWithToast("Copied. The command does not contain your credentials.", () =>
        copy(asCurl(next, to), button),
      )
  }
  function onKey(event: KeyboardEvent) {
    const isHere = event.currentTarget.contains(event.target as Node) // false for events from a dialog
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey) || !isHere) return
    event.preventDefault()
    if (!event.repeat) send()
  }

  return (
    <div className="page api-page" onKeyDown={onKey}>
      <header className="top">
        <div>
          <h1>GraphQL explorer</h1>
          <span className="hint">
            Sends requests to <code>/v1/graphql</code> with your permissions
          </span>
        </div>
        <div className="actions">
          <ShowButton />
          <button onClick={({ currentTarget }) => copyCurl(currentTarget)}>
            <Copy size={14} aria-hidden="true" /> Copy as curl
          </button>
          {operations.length > 1 && (
            <select
              aria-label="Operation"
              value={operation.name}
              onChange={({ target }) => setName(target.value)}
            >
              {operations.map((one, place) => (
                <option key={place} value={one.name}>
                  {one.kind} {one.name}
                </option>
              ))}
            </select>
          )}
          <button disabled={!isRunning(run)} onClick={stop}>
            <Square size={12} aria-hidden="true" /> Stop
          </button>
          <button className="primary" title="Ctrl Enter" onClick={send}>
            <Play size={14} aria-hidden="true" /> Run
          </button>
        </div>
      </header>
      <div className="chips" role="group" aria-labelledby="examples">
        <span id="examples" className="hint">
          Examples
        </span>
        {examples.map((example) => (
          <button
            key={example.title}
            aria-pressed={example.text === text}
            onClick={() => void choose(example)}
          >
            {example.title}
          </button>
        ))}
        {workspace.aside && (
          <button
            className="link"
            onClick={() =>
              setWorkspace({
                draft: workspace.aside!,
                aside: isEdited(workspace) ? workspace.draft : undefined,
              })
            }
          >
            Restore your draft
          </button>
        )}
      </div>
      <div className="halves">
        <section aria-label="Request">
          <GraphQLEditor
            ref={editor}
            text={text}
            onText={(text) => write({ text })}
            schema={schema}
            onLookUp={(type, field) => {
              setLookup({ type, field })
              setTab("schema")
            }}
          />
          <div className="field">
            <label htmlFor="variables">Variables</label>
            <textarea
              ref={variablesField}
              id="variables"
              className="code"
              placeholder="{}"
              spellCheck={false}
              autoComplete="off"
              autoCapitalize="off"
              value={variables}
              aria-invalid={!!values.problem}
              aria-describedby="variables-hint"
              onChange={({ target }) => write({ variables: target.value })}
            />
            <small id="variables-hint" className="bad">
              {values.problem}
            </small>
          </div>
        </section>
        <section ref={results} className="results" aria-label="Response and schema">
          <Tabs label="Result views" tabs={TABS} chosen={tab} onChoose={setTab} />
          <div
            className="answers"
            role="tabpanel"
            aria-label="Response"
            tabIndex={0}
            hidden={tab !== "answer"}
          >
            <ResponsePanel run={run} goTo={goTo} />
          </div>
          <div className="schema" role="tabpanel" aria-label="Schema" hidden={tab !== "schema"}>
            {schema ? (
              <SchemaBrowser schema={schema} requestedLocation={lookup} onDraft={loadDraft} />
            ) : error ? (
              <ProblemNote problem={error} />
            ) : (
              <Empty title="Loading schema…" />
            )}
          </div>
        </section>
      </div>
    </div>
  )
}
