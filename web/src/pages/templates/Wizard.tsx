/** From a template to a registered workflow: answers, what lacks, a trial, and the schedule that it suggests. */

import { useEffect, useRef, useState } from "react"
import { at, post, type Problem, send } from "../../api"
import { askAgain, useQuery } from "../../live"
import { Dialog, ProblemNote } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { CheckField, TextField } from "../../parts/SimpleFields"
import { href } from "../../route"
import { Lacks } from "../../templates/Lacks"
import { Parameters } from "../../templates/Parameters"
import {
  type Answers,
  faultsOf,
  type Lack,
  type Made,
  type Named,
  type Outcome,
  type Template,
  templateAt,
  toldWhen,
} from "../../templates/shapes"
import { useDryRun } from "../../templates/useDryRun"
import { type Verdict, Verdicts } from "../../templates/Verdicts"
import { tried } from "./trying"

const ID = /^[A-Za-z0-9._~:-]+$/

interface Use extends Made {
  existing_version: number | null
}

interface Done {
  id: string
  isScheduled: boolean
  /** Of the schedule. */
  problem?: Problem
}

interface WizardProps {
  template: Template
  /** Of a template that another one calls by its name: the answers of that one. */
  inherited?: Answers
  onClose: () => void
}

export function Wizard({ template, inherited, onClose }: WizardProps) {
  const { parameters, catalogue } = template
  const [hash] = useState(template.hash) // what somebody has read is what is registered
  const [id, setId] = useState(template.name)
  const [answers, setAnswers] = useState<Answers>(() =>
    Object.fromEntries(
      Object.entries(inherited ?? {}).filter(([one]) => parameters.some(({ name }) => name === one)),
    ),
  )
  const [trial, setTrial] = useState<{ of: Answers; verdicts: Verdict[]; isWhole: boolean }>()
  const [replaced, setReplaced] = useState<string>()
  const [isScheduled, setScheduled] = useState(false)
  const [isForced, setForced] = useState(false)
  const [isStopped, setStopped] = useState(false)
  const [called, setCalled] = useState<string>()
  const [done, setDone] = useState<Done>()
  const footer = useRef<HTMLElement>(null)
  const path = `${templateAt(template)}/use`
  const body = { id: ID.test(id) ? id : undefined, answers, hash }
  const dry = useDryRun<Use>(path, body)
  const lacks = dry.found?.lacks ?? []
  const existing = dry.found?.id === id ? dry.found.existing_version : null
  const isReplaced = replaced === `${id} ${existing}`
  const verdicts = trial?.of === answers ? trial.verdicts : []
  const isAtField = ({ kind, name }: Lack) =>
    kind === "connection" &&
    parameters.some(
      (one) => one.connection && one.connection !== "*" && (answers[one.name] ?? one.default) === name,
    )
  const faults = faultsOf(dry.problem)
  const isHindered = lacks.length > 0 || verdicts.some(({ status }) => status === "failed")
  useEffect(() => {
    if (trial) footer.current?.scrollIntoView({ block: "nearest" })
  }, [trial])

  const tryAll = async () => {
    const found: Verdict[] = []
    const show = (isWhole: boolean) => setTrial({ of: answers, verdicts: [...found], isWhole })
    for (const name of Object.keys(template.samples)) {
      try {
        found.push(verdictOf(name, await tried(template, name, answers), Object.keys(answers).length > 0))
        show(false)
      } catch (error) {
        if ((error as Problem).status !== 403) throw error
        found.push({ name, status: "waiting", text: `is not tried: ${(error as Problem).message}` })
        break
      }
    }
    show(true)
    return found
  }
  const work = async (button: string) => {
    if (button === "try") return tryAll().then(() => "")
    const found = trial?.of === answers && trial.isWhole ? trial.verdicts : await tryAll()
    setStopped(true)
    if (!isForced && found.some(({ status }) => status === "failed"))
      throw new Error("It is not registered: it fails on a sample.")
    const if_version = isReplaced ? existing : 0
    const made = await post<Use>(path, { ...body, if_version, despite_lacks: isForced }).catch((problem) => {
      dry.again()
      throw problem
    })
    const problem =
      isScheduled && made.schedule
        ? await send("PUT", `${at("schedules", made.id)}?if_revision=0`, made.schedule).then(
            () => undefined,
            (refusal: Problem) => refusal,
          )
        : undefined
    askAgain()
    if (inherited && !problem) return `${made.id} is registered`
    setDone({ id: made.id, isScheduled, problem })
    return ""
  }
  const schedule = dry.found?.schedule ?? template.schedule
  return (
    <Dialog title={`Use ${template.name}`} onClose={onClose} wide>
      {done ? (
        <Registered {...done} />
      ) : (
        <Form work={work} onDone={onClose}>
          <button hidden /* the first, which Enter in a field means */ />
          <TextField
            label="Id of the workflow"
            value={id}
            onText={(text) => setId(text.trim())}
            readOnly={!!inherited}
            hint={inherited ? "The other workflow calls it so." : "Letters, digits and . _ - : ~"}
            problem={
              existing && !isReplaced
                ? `There is a workflow ${id}: give another id, or replace it.`
                : undefined
            }
            required
            pattern="[A-Za-z0-9._~:\-]+"
          />
          {!!existing && (
            <CheckField
              label={`Replace version ${existing} of ${id}`}
              value={isReplaced}
              onChange={(is) => setReplaced(is ? `${id} ${existing}` : undefined)}
              required
            />
          )}
          <Lacks
            template={template}
            lacks={lacks.filter((lack) => !isAtField(lack))}
            onMended={dry.again}
            toWorkflow={(name) => (
              <button type="button" className="link" onClick={() => setCalled(name)}>
                Use the template {name}…
              </button>
            )}
          />
          <Parameters parameters={parameters} answers={answers} onChange={setAnswers} faults={faults} />
          {parameters.length > 0 && (
            <p>
              <small>
                An empty field keeps what the template has. Answers are stored in the workflow, readable: keep
                passwords in connections and secrets.
              </small>
            </p>
          )}
          {schedule && (
            <CheckField
              label="Set up its schedule"
              value={isScheduled}
              onChange={setScheduled}
              hint={
                <>
                  <code>{toldWhen(schedule)}</code>, from now on. Without it the workflow runs when it is
                  started.
                </>
              }
            />
          )}
          {!faults.size && <ProblemNote problem={dry.problem} />}
          <Verdicts verdicts={verdicts} />
          {isHindered && (isStopped || isForced) && (
            <CheckField
              label="Do it all the same"
              value={isForced}
              onChange={setForced}
              hint="Its executions may fail until that is mended."
            />
          )}
          <footer ref={footer}>
            {Object.keys(template.samples).length > 0 && (
              <button value="try" formNoValidate>
                Try
              </button>
            )}
            <button className="primary">Register</button>
          </footer>
        </Form>
      )}
      {called && (
        <Called
          named={{ catalogue, name: called }}
          answers={answers}
          onClose={() => {
            setCalled(undefined)
            dry.again()
          }}
        />
      )}
    </Dialog>
  )
}

/** Answers may change a result, and lead where the sample has no entry: that is no fault. */
function verdictOf(
  name: string,
  { passed, status, error, differences }: Outcome,
  isAnswered: boolean,
): Verdict {
  if (passed) return { name, status: "completed", text: "passes" }
  const why = `${differences[0].place}: ${differences[0].message}`
  return isAnswered && (status === "completed" || error?.code === "sample_missing")
    ? { name, status: "waiting", text: `differs with your answers; ${why}` }
    : { name, status: "failed", text: `fails; ${why}` }
}

function Called({ named, answers, onClose }: { named: Named; answers: Answers; onClose: () => void }) {
  const { data, error } = useQuery<Template>(templateAt(named), { live: false })
  return data ? (
    <Wizard template={data} inherited={answers} onClose={onClose} />
  ) : (
    <ProblemNote problem={error} />
  )
}

const focused = (link: HTMLElement | null) => link?.focus()

const Registered = ({ id, isScheduled, problem }: Done) => (
  <>
    <p role="status">
      <span className="status is-completed">
        <i aria-hidden="true" />
        {id} is registered.
      </span>{" "}
      {isScheduled &&
        (problem ? "Its schedule is not set up:" : <a href={href(["schedules", id])}>Its schedule</a>)}
      {isScheduled && !problem && " starts it."}
    </p>
    <ProblemNote problem={problem} />
    <footer>
      <a ref={focused} className="button primary" href={href(["workflows", id])}>
        Open the workflow
      </a>
    </footer>
  </>
)
