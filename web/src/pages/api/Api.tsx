/** Ask the cluster by GraphQL: a document and its variables on one side, the answer or the schema on the other. */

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
import { ShowButton, Showing } from "../../masks/Showing"
import { attempt, copy, Empty, ProblemNote, Tabs } from "../../parts/basics"
import { useSession } from "../../session"
import { Answers } from "./Answers"
import { Editor, type EditorHandle } from "./Editor"
import { type Example, EXAMPLES, variablesOf } from "./examples"
import type { Draft } from "./fields"
import { answerIn, asCurl, askOnce, operationsIn, type Request, variablesIn } from "./requests"
import { Schema, type Topic } from "./Schema"
import { isUnderWay, useRun } from "./useRun"
import "./page.css"

const TABS = [
  ["answer", "Answer"],
  ["schema", "Schema"],
] as const

interface Desk {
  draft: Draft
  /** As an example or the schema has given it, before anybody typed. */
  given?: Draft
  /** What somebody had typed when that came. */
  aside?: Draft
}

/** While other pages are looked at. A document may hold secrets: it is in no storage of the browser, and in no address. */
let kept: Desk | undefined
let knownSchema: GraphQLSchema | undefined

async function readSchema<T>(_path: string, signal?: AbortSignal): Promise<T> {
  if (!knownSchema) {
    const query = getIntrospectionQuery()
    const { data, errors } = answerIn(await askOnce({ kind: "query", body: { query } }, { signal }))
    if (!data)
      throw new Problem(500, "unknown", errors?.[0].message ?? "", errors?.[0].extensions?.what_to_do)
    knownSchema = buildClientSchema(data as unknown as IntrospectionQuery)
  }
  return knownSchema as T
}

const isTyped = ({ draft, given }: Desk) =>
  !!draft.text.trim() && (draft.text !== given?.text || draft.variables !== given.variables)

export default function Api() {
  return (
    <Showing>
      <Asking />
    </Showing>
  )
}

function Asking() {
  const { who } = useSession()
  const examples = EXAMPLES.filter(({ may }) => may.every((one) => who.permissions.includes(one)))
  const [desk, setDesk] = useState<Desk>(() => {
    const draft = { text: examples[0]?.text ?? "", variables: "" }
    return kept ?? { draft, given: draft }
  })
  useEffect(() => void (kept = desk), [desk])
  const { text, variables } = desk.draft
  const write = (part: Partial<Draft>) => setDesk((desk) => ({ ...desk, draft: { ...desk.draft, ...part } }))
  const take = useCallback(
    (draft: Draft) =>
      setDesk((desk) => ({ draft, given: draft, aside: isTyped(desk) ? desk.draft : desk.aside })),
    [],
  )
  const choices = useRef(0)
  async function choose(example: Example) {
    const mine = ++choices.current
    const variables = await variablesOf(example)
    if (mine === choices.current) take({ text: example.text, variables })
  }

  const { data: schema, error } = useQuery<GraphQLSchema>("schema", {
    live: false,
    gap_ms: 2000,
    by: readSchema,
  })
  const { run, start, stop } = useRun()
  const [tab, setTab] = useState<(typeof TABS)[number][0]>("answer")
  const [asked, setAsked] = useState<Topic>()
  const editor = useRef<EditorHandle>(null)
  const variablesField = useRef<HTMLTextAreaElement>(null)
  const results = useRef<HTMLElement>(null)
  const goTo = useCallback((line: number, column: number) => editor.current?.goTo(line, column), [])

  // While a text is half written, the choice stays as it was.
  const parsed = useMemo(() => operationsIn(text), [text])
  const [operations, setOperations] = useState(parsed ?? [])
  if (parsed && parsed !== operations) setOperations(parsed)
  const [name, setName] = useState("")
  const operation = operations.find((one) => one.name === name) ?? operations[0]
  const values = useMemo(() => variablesIn(variables), [variables])

  /** Nothing while it cannot be sent; then the field that is wrong has the focus. */
  function request(): Request | undefined {
    if (values.problem) return void variablesField.current?.focus()
    if (!text.trim()) return void goTo(1, 1)
    const operationName = (operations.length > 1 && operation.name) || undefined
    const kind = (parsed && operation?.kind) || "query"
    return { kind, body: { query: text, variables: values.value, operationName } }
  }
  function send() {
    const next = request()
    if (!next) return
    start(next)
    setTab("answer")
    results.current?.scrollIntoView({ block: "nearest" }) // on a narrow screen it is below
  }
  function copyCurl(button: HTMLElement) {
    const next = request()
    const to = { origin: location.origin, tenant: who.tenant, needsLogin: who.method !== "none" }
    if (next) void attempt("Copied, without your login", () => copy(asCurl(next, to), button))
  }
  function onKey(event: KeyboardEvent) {
    const isHere = event.currentTarget.contains(event.target as Node) // and not in a dialog
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey) || !isHere) return
    event.preventDefault()
    if (!event.repeat) send()
  }

  return (
    <div className="page api-page" onKeyDown={onKey}>
      <header className="top">
        <div>
          <h1>API</h1>
          <span className="hint">
            GraphQL at <code>/v1/graphql</code>, with your rights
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
          <button disabled={!isUnderWay(run)} onClick={stop}>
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
        {desk.aside && (
          <button
            className="link"
            onClick={() => setDesk({ draft: desk.aside!, aside: isTyped(desk) ? desk.draft : undefined })}
          >
            Back to what you wrote
          </button>
        )}
      </div>
      <div className="halves">
        <section aria-label="Request">
          <Editor
            ref={editor}
            text={text}
            onText={(text) => write({ text })}
            schema={schema}
            onLookUp={(type, field) => {
              setAsked({ type, field })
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
        <section ref={results} className="results" aria-label="Answer and schema">
          <Tabs label="What is shown" tabs={TABS} chosen={tab} onChoose={setTab} />
          <div className="answers" role="tabpanel" aria-label="Answer" tabIndex={0} hidden={tab !== "answer"}>
            <Answers run={run} goTo={goTo} />
          </div>
          <div className="schema" role="tabpanel" aria-label="Schema" hidden={tab !== "schema"}>
            {schema ? (
              <Schema schema={schema} asked={asked} onDraft={take} />
            ) : error ? (
              <ProblemNote problem={error} />
            ) : (
              <Empty title="The schema is being read" />
            )}
          </div>
        </section>
      </div>
    </div>
  )
}
