/** The SQL tab: an editor for one SELECT with its parameters and results, the table schemas, and the saved queries. */

import { Play, Save, Square, Trash2 } from "lucide-react"
import { useContext, useEffect, useRef, useState } from "react"
import { apiPath, type Problem, send } from "../../../api"
import { pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog, Empty, ProblemNote } from "../../../components/basics"
import { askToConfirm } from "../../../components/Confirmation"
import { Form } from "../../../components/Form"
import { TextField } from "../../../components/fields/SimpleFields"
import { href, updateQueryParams, useRoute } from "../../../route"
import { IfPermitted } from "../../../session"
import type { Suggestion } from "../../workflows/optimizer/types"
import { analyticsPath, RefreshContext, runSql, useSavedQueries } from "../queries"
import { FilterInput, FilterSelect } from "../AnalyticsFilters"
import { LoadingNote, DeleteDialog, Freshness, DataGapWarning, OverwriteWarning } from "../components"
import { ResultTable } from "../ResultTable"
import { NAME_VALIDATION, type SavedQuery, type SqlResponse, type TableSchema } from "../types"
import { SqlField, type SqlFieldHandle } from "./SqlField"
import { findParameterNames, buildParams } from "./syntax"
import { TableBrowser } from "./TableBrowser"

const EXAMPLE = `select workflow, step, count(*) n, median(queued_s) queued, quantile_cont(ran_s, 0.95) p95
from steps where ended_at > now() - interval 7 day
group by all order by p95 desc`

/**
 * The editor's contents, which survive navigation to other pages.
 *
 * They may contain personal data, so they are never written to the URL or to browser storage. `from` is the name of
 * the saved query that was loaded last, and `base` is the text as it was last loaded or saved.
 */
let currentDraft = { text: EXAMPLE, base: EXAMPLE, values: new Map<string, string>(), from: "" }

const confirmDiscard = () =>
  askToConfirm({
    title: "Discard unsaved changes?",
    button: "Discard changes",
    dismiss: "Keep editing",
    children: <p>Opening another query replaces the SQL in the editor, which you have not saved.</p>,
  })

export default function Sql() {
  const { query } = useRoute()
  const chosen = query.get("query") ?? ""
  const [draft, setDraft] = useState(currentDraft)
  const put = (changes: Partial<typeof currentDraft>) =>
    setDraft((currentDraft = { ...currentDraft, ...changes }))
  const [dialog, setDialog] = useState<"save" | "delete">()
  const field = useRef<SqlFieldHandle>(null)
  const tables =
    useQuery<{ tables: TableSchema[] }>(analyticsPath("tables"), { live: false }).data?.tables ?? []
  const queries = useSavedQueries()
  const saved = queries.data?.find(({ name }) => name === chosen)
  const savedText = saved?.sql.replace(/\r\n?/g, "\n")
  const { outcome, isBusy, run, stop, clear } = useRun()
  /** Replace the editor's text and clear its result. Return false if the user prefers to keep unsaved text. */
  const load = async (text: string, from: string) => {
    const isUnsaved = !["", currentDraft.base.trim(), text.trim()].includes(currentDraft.text.trim())
    if (isUnsaved && !(await confirmDiscard())) {
      updateQueryParams({ query: currentDraft.from, suggestion: undefined })
      return false
    }
    put({ text, base: text, from })
    clear()
    return true
  }
  useEffect(() => {
    if (savedText !== undefined && currentDraft.from !== chosen) void load(savedText, chosen)
  }, [chosen, savedText])
  const [workflow, number] = [query.get("workflow"), query.get("suggestion")]
  const suggestion = useQuery<Suggestion>(
    workflow && number ? apiPath("workflows", workflow, "suggestions", number) : null,
    { live: false },
  )
  const evidence = suggestion.data?.evidence.sql
  useEffect(() => {
    if (evidence) void load(evidence, "").then((isLoaded) => isLoaded && run())
  }, [evidence])
  const names = findParameterNames(draft.text)
  const choose = (name: string) => {
    if (!name) put({ from: "" })
    updateQueryParams({ query: name, suggestion: undefined })
  }
  return (
    <div className="sql">
      <div className="querying">
        <div className="filters">
          {!!queries.data?.length && (
            <FilterSelect
              label="Saved query"
              value={chosen}
              options={[["", "None"], ...queries.data.map(({ name }): [string, string] => [name, name])]}
              onPick={choose}
            />
          )}
          <IfPermitted may="workflows:write">
            <button disabled={!draft.text.trim()} onClick={() => setDialog("save")}>
              <Save size={13} aria-hidden="true" /> Save…
            </button>
            {saved && (
              <button className="quiet" aria-label={`Delete ${chosen}`} onClick={() => setDialog("delete")}>
                <Trash2 size={14} aria-hidden="true" />
              </button>
            )}
          </IfPermitted>
          {saved && draft.from === chosen && savedText !== draft.text && (
            <span className="tag">unsaved changes</span>
          )}
          {saved?.about && <span className="hint">{saved.about}</span>}
          {evidence === draft.text && (
            <span className="hint">
              Evidence for{" "}
              <a href={href(["workflows", workflow!], { tab: "suggestions", suggestion: number })}>
                suggestion {number} of {workflow}
              </a>
            </span>
          )}
          {chosen && !saved && queries.data && draft.from !== chosen && (
            <span className="bad">Saved query {chosen} not found.</span>
          )}
        </div>
        {/* Ignore 403: a policy may allow querying some workflows but not listing saved queries. */}
        {queries.error?.status !== 403 && <ProblemNote problem={queries.error} />}
        <ProblemNote problem={suggestion.error} />
        <form
          onSubmit={(event) => {
            event.preventDefault()
            run()
          }}
          onKeyDown={(event) => {
            if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return
            event.preventDefault()
            run()
          }}
        >
          <SqlField ref={field} text={draft.text} onText={(text) => put({ text })} tables={tables} />
          <div className="filters">
            <button className="primary" disabled={!draft.text.trim()}>
              <Play size={14} aria-hidden="true" /> Run
            </button>
            {isBusy ? (
              <button type="button" onClick={stop}>
                <Square size={12} aria-hidden="true" /> Stop
              </button>
            ) : (
              <kbd>Ctrl Enter</kbd>
            )}
            {names.map((name) => (
              <FilterInput
                key={name}
                label={`$${name}`}
                value={draft.values.get(name) ?? ""}
                onChange={({ target }) => put({ values: new Map(draft.values).set(name, target.value) })}
              />
            ))}
            {names.length > 0 && (
              <small>Enter text or JSON. For example, 7 is a number and "7" is a string.</small>
            )}
          </div>
        </form>
        <Outcome outcome={outcome} isBusy={isBusy} />
      </div>
      <TableBrowser tables={tables} onChoose={(name) => field.current?.insert(name)} />
      {dialog === "save" && (
        <SaveDialog
          sql={draft.text}
          known={saved}
          all={queries.data ?? []}
          onSaved={(name) => {
            put({ from: name, base: draft.text })
            updateQueryParams({ query: name })
          }}
          onClose={() => setDialog(undefined)}
        />
      )}
      {dialog === "delete" && (
        <DeleteDialog
          of="analytics/queries"
          name={chosen}
          onDone={() => choose("")}
          onClose={() => setDialog(undefined)}
        >
          Workflow steps that run this query will fail. You cannot delete a query that a dashboard uses.
        </DeleteDialog>
      )}
    </div>
  )
}

interface RunOutcome {
  number: number
  response?: SqlResponse
  problem?: Problem
}

/** Run the query in the editor on demand. A new run cancels the one in progress. */
function useRun() {
  const [outcome, setOutcome] = useState<RunOutcome>()
  const [isBusy, setBusy] = useState(false)
  const inFlight = useRef<AbortController>(undefined)
  const stop = () => {
    inFlight.current?.abort()
    setBusy(false)
  }
  const run = () => {
    const { text, values } = currentDraft
    if (!text.trim()) return
    stop()
    const { signal } = (inFlight.current = new AbortController())
    const end = (how: Omit<RunOutcome, "number">) => {
      if (signal.aborted) return
      setOutcome((before) => ({ ...how, number: (before?.number ?? 0) + 1 }))
      setBusy(false)
    }
    setBusy(true)
    const params = buildParams(text, (name) => values.get(name) ?? "")
    runSql(text, params, signal).then(
      (response) => end({ response }),
      (problem: Problem) => end({ problem }),
    )
  }
  const refreshCount = useContext(RefreshContext)
  useEffect(() => {
    if (outcome) run()
  }, [refreshCount])
  useEffect(() => () => inFlight.current?.abort(), [])
  const clear = () => {
    stop()
    setOutcome(undefined)
  }
  return { outcome, isBusy, run, stop, clear }
}

function Outcome({ outcome, isBusy }: { outcome: RunOutcome | undefined; isBusy: boolean }) {
  if (!outcome)
    return isBusy ? (
      <LoadingNote />
    ) : (
      <Empty title="Run a query to see results">
        Write a DuckDB SELECT statement on the executions, steps and waits tables. Press <kbd>Ctrl Space</kbd>{" "}
        for column names, and use <code>$name</code> for parameters.
      </Empty>
    )
  const { number, response, problem } = outcome
  return (
    <div className="answered" aria-busy={isBusy}>
      <ProblemNote problem={problem} />
      {response && (
        <>
          <DataGapWarning of={response} />
          <ResultTable key={number} label="Rows" of={response} />
          <p className="line" role="status">
            <small>{pluralize(response.rows.length, "row")}</small> <Freshness of={response} />
          </p>
        </>
      )}
    </div>
  )
}

interface SaveProps {
  sql: string
  known: SavedQuery | undefined
  all: SavedQuery[]
  onSaved: (name: string) => void
  onClose: () => void
}

function SaveDialog({ sql, known, all, onSaved, onClose }: SaveProps) {
  const [name, setName] = useState(known?.name ?? "")
  const [about, setAbout] = useState(known?.about ?? "")
  const work = async () => {
    await send("PUT", apiPath("analytics", "queries", name), { sql, about })
    onSaved(name)
    return "Saved"
  }
  return (
    <Dialog title="Save query" onClose={onClose}>
      <Form work={work} onDone={onClose}>
        <p>
          Everyone who can view this tenant's executions can see the query. Parameter values are not saved.
        </p>
        <TextField label="Name" required {...NAME_VALIDATION} value={name} onText={setName} />
        <TextField label="Description" maxLength={2000} value={about} onText={setAbout} />
        {name !== known?.name && all.some((one) => one.name === name) && <OverwriteWarning what="A query" />}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
