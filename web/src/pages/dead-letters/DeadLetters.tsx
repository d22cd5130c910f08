/** The dead-letter queue page. It groups similar failures, and lets operators redrive, resolve or purge them. */

import { useEffect, useMemo, useState } from "react"
import { apiPath, type Json, post, type Problem, type StepError, type Write } from "../../api"
import { postWithConsent } from "../../consent"
import { uploadFilesIfLarge } from "../../files"
import { ago, brief, count, formatTime, ms, duration, pluralize, sentence, shortId } from "../../format"
import { sendable } from "../../json"
import { useNow, useQuery } from "../../live"
import { checkUnmasked, hasMasks } from "../../masks/dataClasses"
import { Masked } from "../../masks/Masked"
import { ShowButton, RevealScope, useReader } from "../../masks/RevealScope"
import { CopyButton, Empty, Collapsible, More, ProblemNote } from "../../components/basics"
import { JsonField } from "../../components/fields/Fields"
import { ActionButton, ConfirmDialog } from "../../components/Confirmation"
import { JsonView } from "../../components/JsonView"
import { listOf, useRows } from "../../components/pagination"
import { Count, Table } from "../../components/Table"
import { href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted } from "../../session"
import { useDiagnosis } from "../executions/Diagnosis"
import { Writes } from "../executions/Writes"

interface DeadLetter {
  id: string
  kind: string
  queue: string
  execution_id: string
  workflow_id: string
  step: string
  step_type: string
  path: number[]
  error: StepError
  errors: { time: string; attempt: number; code: string; message: string }[]
  attempts: number
  time: string
  expires_at: string | null
  fingerprint: string
  input_fixed_because: string | null
  value_refused_because: string | null
  inputs?: Record<string, Json>
  item?: Json
  in_doubt: boolean
  writes?: Write[]
  /** The effect of a purge, if the step belongs to a compensation or to the finally steps. */
  if_purged?: string
}

/** Returns the warning for a redrive with an edited input, or "" if it cannot repeat a write. */
const editWarning = (deadLetter: DeadLetter) =>
  deadLetter.step_type === "sub_workflow"
    ? "The edited input starts a new child execution, which sends all of its writes under new idempotency keys, including those that have succeeded or are in doubt."
    : deadLetter.in_doubt
      ? "The write is in doubt, and the edited input sends it under a new idempotency key, so it may take effect twice."
      : ""

interface Group {
  fingerprint: string
  count: number
  first_at: string
  last_at: string
  workflow_id: string
  step: string
  code: string
  message: string
}

const ACTIONS = {
  edit: {
    title: "Edit and redrive",
    about: "The step runs again with this input. The results of other steps do not change.",
    button: "Redrive",
    done: "Dead letter redriven with the new input",
  },
  resolve: {
    title: "Resolve",
    about: "The execution continues as if the step had returned this result.",
    button: "Resolve",
    done: "Dead letter resolved",
  },
  purge: {
    title: "Purge",
    about:
      "The step fails with its last error. The execution also fails, unless the workflow handles the error.",
    button: "Purge",
    done: "Dead letter purged",
  },
}

const FILTERS = ["fingerprint", "workflow", "queue", "execution", "step", "code"] as const
const GROUPS_MAX = 8
const DEAD_LETTERS = listOf<DeadLetter>("dead_letters")
const idOf = ({ id }: DeadLetter) => id

export default () => (
  <RevealScope>
    <DeadLettersPage />
  </RevealScope>
)

function DeadLettersPage() {
  const by = useReader().get
  const [opened, setOpened] = useState<DeadLetter>()
  const { query } = useRoute()
  const chosen = query.get("letter")
  const filter = useMemo(
    () => Object.fromEntries(FILTERS.flatMap((name) => (query.get(name) ? [[name, query.get(name)!]] : []))),
    [query],
  )
  const text = new URLSearchParams(filter).toString()
  const {
    rows: deadLetters,
    isLoading,
    hasMore,
    error,
    onView,
  } = useRows(`/v1/dead-letters${text && `?${text}`}`, DEAD_LETTERS, { by })
  const { data: grouped } = useQuery<{ groups: Group[]; groups_total: number; dead_letters: number }>(
    "/v1/dead-letters:groups",
    {
      by,
    },
  )
  const now = useNow(5000)
  const [bulkAction, setBulkAction] = useState<"redrive" | "purge">()
  /** Return a row's error message, including any values that were revealed in the panel. */
  const messageOf = ({ id, error }: DeadLetter) => (opened?.id === id ? opened.error : error).message
  const set = (name: string, value: string | undefined) => updateQueryParams({ [name]: value })
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Dead letters</h1>
        <div className="actions">
          <ShowButton all="dead letters" />
          <IfPermitted may="executions:operate">
            <button disabled={!deadLetters.length} onClick={() => setBulkAction("purge")}>
              Purge all shown…
            </button>
            <button
              className="primary"
              disabled={!deadLetters.length}
              onClick={() => setBulkAction("redrive")}
            >
              Redrive all shown…
            </button>
          </IfPermitted>
        </div>
      </header>
      <ProblemNote problem={error} />
      {!!grouped?.groups.length && (
        <div className="groups" role="group" aria-label="Similar failures">
          {grouped.groups.slice(0, GROUPS_MAX).map((group) => (
            <button
              key={group.fingerprint}
              aria-pressed={filter.fingerprint === group.fingerprint}
              onClick={() =>
                set("fingerprint", filter.fingerprint === group.fingerprint ? undefined : group.fingerprint)
              }
            >
              <b>{count(group.count)}</b>
              <span>
                <strong>
                  {group.workflow_id || "unnamed"} · {group.step}
                </strong>
                <small>
                  <Masked text={brief(group.message, 90)} />
                </small>
              </span>
            </button>
          ))}
          <More left={grouped.groups_total - GROUPS_MAX} of="group" />
        </div>
      )}
      {!!text && (
        <p className="line">
          {Object.entries(filter).map(([name, value]) => (
            <button key={name} className="quiet" onClick={() => set(name, undefined)}>
              {name}: {brief(value, 20)} ×
            </button>
          ))}
        </p>
      )}
      {!deadLetters.length && !isLoading && !error && !chosen ? (
        <Empty title={text ? "No dead letters match these filters" : "No dead letters"}>
          {filter.execution ? (
            <a className="button" href={href(["executions", filter.execution])}>
              Back to execution
            </a>
          ) : text ? (
            <a className="button" href={href(["dead-letters"])}>
              Clear filters
            </a>
          ) : (
            <>
              <p>
                A step that runs out of retries can wait here instead of failing its execution. You turn this
                on in the step's settings.
              </p>
              <div className="actions">
                <a className="button" href={href(["executions"], { status: "failed" })}>
                  View failed executions
                </a>
              </div>
            </>
          )}
        </Empty>
      ) : (
        <div className="split">
          <Table
            label="Dead letters"
            className="letters"
            rows={deadLetters}
            id={idOf}
            onView={onView}
            onOpen={({ id }) => set("letter", id)}
            marked={new Set(chosen ? [chosen] : [])}
            head={
              <>
                <span role="columnheader">Failed</span>
                <span role="columnheader">Workflow</span>
                <span role="columnheader">Step</span>
                <span role="columnheader">Attempts</span>
                <span role="columnheader">Error</span>
              </>
            }
            cells={(deadLetter) => (
              <>
                <span role="gridcell">{ago(deadLetter.time, now)}</span>
                <span role="gridcell" className="strong">
                  {deadLetter.workflow_id || "unnamed"}
                </span>
                <span role="gridcell" title={deadLetter.error.item}>
                  {deadLetter.error.place ?? deadLetter.step}
                </span>
                <span role="gridcell" className="figure">
                  {deadLetter.attempts}
                </span>
                <span role="gridcell" className="bad" title={messageOf(deadLetter)}>
                  {deadLetter.in_doubt && <b>In doubt: </b>}
                  <Masked text={brief(messageOf(deadLetter), 200)} />
                </span>
              </>
            )}
          />
          {chosen && (
            <RevealScope key={chosen}>
              <DeadLetterPanel
                id={chosen}
                isGone={
                  !text && !isLoading && !hasMore && !error && !deadLetters.some(({ id }) => id === chosen)
                }
                onLetter={setOpened}
                onClose={() => set("letter", undefined)}
                now={now}
              />
            </RevealScope>
          )}
        </div>
      )}
      <Count of="dead letter" rows={deadLetters.length} hasMore={hasMore} first="newest" />
      {bulkAction && (
        <BulkActionDialog verb={bulkAction} filter={filter} onClose={() => setBulkAction(undefined)} />
      )}
    </div>
  )
}

function DeadLetterPanel({
  id,
  isGone,
  now,
  onLetter,
  onClose,
}: {
  id: string
  isGone: boolean
  now: number
  onLetter: (deadLetter: DeadLetter | undefined) => void
  onClose: () => void
}) {
  const path = apiPath("dead-letters", id)
  // The user may be editing this input, so it is loaded once. The list and the diagnosis say what has changed.
  const { data: letter, error } = useQuery<DeadLetter>(`${path}?inputs=1`, {
    live: false,
    by: useReader().get,
  })
  useEffect(() => {
    onLetter(letter)
    return () => onLetter(undefined)
  }, [letter, onLetter])
  const [dialog, setDialog] = useState<keyof typeof ACTIONS>()
  const [value, setValue] = useState<Json>()
  const [filledWith, setFilledWith] = useState<Json>()
  const why = useDiagnosis(letter?.in_doubt ? letter.execution_id : null)
  if (!letter || (isGone && !dialog))
    return letter || error ? (
      <aside className="panel">
        {letter || error?.status === 404 ? (
          <p className="note">Dead letter {id} is no longer in the queue.</p>
        ) : (
          <ProblemNote problem={error} />
        )}
        <button onClick={onClose}>Close</button>
      </aside>
    ) : null
  const inputs = letter.item !== undefined ? { item: letter.item } : (letter.inputs ?? {})
  const isCurrent = ({ in_doubt, key }: Write) =>
    !in_doubt || !why || why.more_writes || why.writes.some((one) => one.in_doubt && one.key === key)
  const writes = letter.writes?.filter(isCurrent)
  const isInside = (write: Write) =>
    write.execution_id !== letter.execution_id || write.path.length > letter.path.length
  const [only] = Object.values(inputs)
  const change = async (verb: string, body: object = {}) => {
    await postWithConsent(`${path}/${verb}`, body)
    onClose()
  }
  const open = (next: keyof typeof ACTIONS) => {
    setValue(next === "edit" && only !== undefined ? sendable(only) : undefined)
    setFilledWith(only)
    setDialog(next)
  }
  const decide = async () => {
    checkUnmasked(value, filledWith)
    const given = await uploadFilesIfLarge(value ?? null)
    if (dialog === "edit")
      await change("redrive", { input: given, ...(editWarning(letter) && { repeat_writes: true }) })
    else if (dialog === "resolve") await change("resolve", { value: given })
    else await change("purge")
    return ACTIONS[dialog!].done
  }
  return (
    <aside className="panel" aria-label={`Dead letter ${id}`}>
      <header>
        <h2>{letter.error.place ?? letter.step}</h2>
        <div className="actions">
          <ShowButton />
          <button className="quiet" onClick={onClose}>
            Close
          </button>
        </div>
      </header>
      <ProblemNote problem={error} />
      <p className="line">
        <span className="id">
          <span className="mono">{id}</span>
          <CopyButton text={id} label="Copy dead letter ID" />
        </span>
        <a href={href(["executions", letter.execution_id], { step: letter.step })}>
          Execution {shortId(letter.execution_id)}
        </a>
        <span className="hint">
          {letter.step_type}, queue {letter.queue}
        </span>
      </p>
      <p className="note bad">
        <Masked text={letter.error.item && `${letter.error.item}: `} />
        <Masked text={letter.error.message} /> <small>{letter.error.code}</small>
      </p>
      <IfPermitted may="executions:operate">
        <div className="line">
          <ActionButton className="primary" done="Dead letter redriven" work={() => change("redrive")}>
            Redrive
          </ActionButton>
          <button
            disabled={!!letter.value_refused_because}
            title={letter.value_refused_because ?? undefined}
            onClick={() => open("resolve")}
          >
            Resolve…
          </button>
          <button
            disabled={!!letter.input_fixed_because}
            title={letter.input_fixed_because ?? undefined}
            onClick={() => open("edit")}
          >
            Edit and redrive…
          </button>
          <button className="danger" onClick={() => open("purge")}>
            Purge…
          </button>
        </div>
      </IfPermitted>
      {letter.input_fixed_because && (
        <p className="hint">The input cannot be edited: {letter.input_fixed_because}</p>
      )}
      {letter.in_doubt && !letter.writes?.some(({ in_doubt }) => in_doubt) && (
        <p className="note wait">
          The write is in doubt. Check the other system first. If it took effect, resolve it with its result.
        </p>
      )}
      <Writes
        writes={writes}
        execution={letter.execution_id}
        verb="redrive"
        mayResolve={writes?.some(isInside)}
      />
      <Collapsible title="Input" open>
        {Object.entries(inputs).map(([source, one]) => (
          <div key={source}>
            <h3>from {source}</h3>
            <JsonView value={one} name={`input from ${source}`} />
          </div>
        ))}
      </Collapsible>
      <Collapsible title={`Attempts: ${letter.attempts}`} open>
        <ol className="failures">
          {letter.errors.map((failure) => (
            <li key={failure.attempt + failure.time}>
              {formatTime(failure.time)} attempt {failure.attempt}
              <p>
                <Masked text={failure.message} />
              </p>
            </li>
          ))}
        </ol>
      </Collapsible>
      {letter.expires_at && (
        <p className="hint">
          This dead letter will be purged automatically in {duration(ms(letter.expires_at) - now)}.
        </p>
      )}
      {dialog && (
        <ConfirmDialog
          title={`${ACTIONS[dialog].title} ${letter.step}`}
          button={ACTIONS[dialog].button}
          isSafe={dialog !== "purge"}
          work={decide}
          onClose={() => setDialog(undefined)}
        >
          {dialog === "purge" && letter.if_purged ? (
            <p className="note bad">{sentence(letter.if_purged)}</p>
          ) : (
            <p>{ACTIONS[dialog].about}</p>
          )}
          {dialog === "edit" && editWarning(letter) && <p className="note wait">{editWarning(letter)}</p>}
          {dialog !== "purge" && (
            <JsonField
              label={dialog === "edit" ? "Input" : "Result"}
              value={value}
              onChange={setValue}
              placeholder="null"
              hint={
                dialog === "edit" && hasMasks(filledWith)
                  ? "Enter a JSON value, and replace every masked value."
                  : "Enter a JSON value."
              }
              rows={8}
            />
          )}
        </ConfirmDialog>
      )}
    </aside>
  )
}

interface BulkActionProps {
  verb: "redrive" | "purge"
  filter: Record<string, string>
  onClose: () => void
}

/**
 * Redrives or purges all matching dead letters. It shows their count first, and leaves any that arrive later
 * untouched.
 */
function BulkActionDialog({ verb, filter, onClose }: BulkActionProps) {
  const body = Object.keys(filter).length ? filter : { all: true }
  const [preview, setPreview] = useState<{ matched: number; up_to: string }>()
  const [problem, setProblem] = useState<Problem>()
  useEffect(() => {
    post<{ matched: number; up_to: string }>(`/v1/dead-letters:${verb}`, { ...body, dry_run: true }).then(
      setPreview,
      setProblem,
    )
  }, [])
  const run = async () => {
    const { done } = await postWithConsent<{ done: number }>(`/v1/dead-letters:${verb}`, {
      ...body,
      up_to: preview!.up_to,
    })
    return `${pluralize(done, "dead letter")} ${verb === "redrive" ? "redriven" : "purged"}`
  }
  const title = verb === "redrive" ? "Redrive" : "Purge"
  return (
    <ConfirmDialog
      title={`${title} dead letters`}
      button={`${title} ${preview?.matched ?? ""}`}
      isSafe={verb === "redrive"}
      disabled={!preview?.matched}
      work={run}
      onClose={onClose}
    >
      <p>
        {preview
          ? `${pluralize(preview.matched, "dead letter")} selected.`
          : problem
            ? "Could not count the dead letters."
            : "Counting…"}{" "}
        {verb === "redrive"
          ? "Each step runs again, with a new set of attempts. In-doubt writes keep their idempotency keys, and you are asked before one is sent again."
          : "Each step fails with its last error. Its execution also fails, unless the workflow handles the error. A purged compensation is given up, so its step is not undone."}
      </p>
      <ProblemNote problem={problem} />
    </ConfirmDialog>
  )
}
