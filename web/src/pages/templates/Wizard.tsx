/** The dialog that registers a workflow from a template: parameters, dependencies, test runs and a schedule. */

import { useEffect, useRef, useState } from "react"
import { apiPath, post, type Problem, send } from "../../api"
import { refetchAll, useQuery } from "../../live"
import { Dialog, ProblemNote } from "../../components/basics"
import { Form } from "../../components/Form"
import { CheckField, TextField } from "../../components/fields/SimpleFields"
import { href } from "../../route"
import { MissingDependencies } from "../../templates/MissingDependencies"
import { Parameters } from "../../templates/Parameters"
import {
  type ParameterValues,
  parameterErrors,
  type MissingDependency,
  type InstantiatedTemplate,
  type TemplateRef,
  type SampleOutcome,
  type Template,
  templateApiPath,
  describeTrigger,
} from "../../templates/types"
import { useDryRun } from "../../templates/useDryRun"
import { type SampleResult, SampleResults } from "../../templates/SampleResults"
import { runSample } from "./runSample"

const WORKFLOW_ID_PATTERN = /^[A-Za-z0-9._~:-]+$/

interface UseTemplateResponse extends InstantiatedTemplate {
  existing_version: number | null
}

interface Registration {
  id: string
  isScheduled: boolean
  /** The error from creating the schedule. */
  problem?: Problem
}

interface WizardProps {
  template: Template
  /** The parameter values of the parent template, if this one is its sub-workflow. */
  inherited?: ParameterValues
  onClose: () => void
}

export function Wizard({ template, inherited, onClose }: WizardProps) {
  const { parameters, catalogue } = template
  const [hash] = useState(template.hash) // register exactly the content that the user has reviewed
  const [id, setId] = useState(template.name)
  const [answers, setAnswers] = useState<ParameterValues>(() =>
    Object.fromEntries(
      Object.entries(inherited ?? {}).filter(([one]) => parameters.some(({ name }) => name === one)),
    ),
  )
  const [testRun, setTestRun] = useState<{
    of: ParameterValues
    verdicts: SampleResult[]
    isWhole: boolean
  }>()
  const [replaced, setReplaced] = useState<string>()
  const [isScheduled, setScheduled] = useState(false)
  const [isForced, setForced] = useState(false)
  const [isStopped, setStopped] = useState(false)
  const [called, setCalled] = useState<string>()
  const [done, setDone] = useState<Registration>()
  const footer = useRef<HTMLElement>(null)
  const path = `${templateApiPath(template)}/use`
  const body = { id: WORKFLOW_ID_PATTERN.test(id) ? id : undefined, answers, hash }
  const dryRun = useDryRun<UseTemplateResponse>(path, body)
  const missing = dryRun.found?.lacks ?? []
  const existing = dryRun.found?.id === id ? dryRun.found.existing_version : null
  const isReplaced = replaced === `${id} ${existing}`
  const verdicts = testRun?.of === answers ? testRun.verdicts : []
  const isAtField = ({ kind, name }: MissingDependency) =>
    kind === "connection" &&
    parameters.some(
      (one) => one.connection && one.connection !== "*" && (answers[one.name] ?? one.default) === name,
    )
  const fieldErrors = parameterErrors(dryRun.problem)
  const isBlocked = missing.length > 0 || verdicts.some(({ status }) => status === "failed")
  useEffect(() => {
    if (testRun) footer.current?.scrollIntoView({ block: "nearest" })
  }, [testRun])

  const tryAll = async () => {
    const found: SampleResult[] = []
    const show = (isWhole: boolean) => setTestRun({ of: answers, verdicts: [...found], isWhole })
    for (const name of Object.keys(template.samples)) {
      try {
        found.push(
          toSampleResult(name, await runSample(template, name, answers), Object.keys(answers).length > 0),
        )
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
    const found = testRun?.of === answers && testRun.isWhole ? testRun.verdicts : await tryAll()
    setStopped(true)
    if (!isForced && found.some(({ status }) => status === "failed"))
      throw new Error("It is not registered: it fails on a sample.")
    const if_version = isReplaced ? existing : 0
    const made = await post<UseTemplateResponse>(path, {
      ...body,
      if_version,
      despite_lacks: isForced,
    }).catch((problem) => {
      dryRun.again()
      throw problem
    })
    const problem =
      isScheduled && made.schedule
        ? await send("PUT", `${apiPath("schedules", made.id)}?if_revision=0`, made.schedule).then(
            () => undefined,
            (failure: Problem) => failure,
          )
        : undefined
    refetchAll()
    if (inherited && !problem) return `${made.id} is registered`
    setDone({ id: made.id, isScheduled, problem })
    return ""
  }
  const schedule = dryRun.found?.schedule ?? template.schedule
  return (
    <Dialog title={`Use ${template.name}`} onClose={onClose} wide>
      {done ? (
        <Registered {...done} />
      ) : (
        <Form work={work} onDone={onClose}>
          <button hidden /* Enter in a field triggers the first button */ />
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
          <MissingDependencies
            template={template}
            lacks={missing.filter((dependency) => !isAtField(dependency))}
            onFixed={dryRun.again}
            toWorkflow={(name) => (
              <button type="button" className="link" onClick={() => setCalled(name)}>
                Use the template {name}…
              </button>
            )}
          />
          <Parameters
            parameters={parameters}
            answers={answers}
            onChange={setAnswers}
            fieldErrors={fieldErrors}
          />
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
                  <code>{describeTrigger(schedule)}</code>, from now on. Without it the workflow runs when it
                  is started.
                </>
              }
            />
          )}
          {!fieldErrors.size && <ProblemNote problem={dryRun.problem} />}
          <SampleResults verdicts={verdicts} />
          {isBlocked && (isStopped || isForced) && (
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
        <SubWorkflowWizard
          named={{ catalogue, name: called }}
          answers={answers}
          onClose={() => {
            setCalled(undefined)
            dryRun.again()
          }}
        />
      )}
    </Dialog>
  )
}

/**
 * Summarize a sample's test run. Custom parameters may change the result or leave the sample, which is not a
 * failure.
 */
function toSampleResult(
  name: string,
  { passed, status, error, differences }: SampleOutcome,
  isAnswered: boolean,
): SampleResult {
  if (passed) return { name, status: "completed", text: "passes" }
  const why = `${differences[0].place}: ${differences[0].message}`
  return isAnswered && (status === "completed" || error?.code === "sample_missing")
    ? { name, status: "waiting", text: `differs with your answers; ${why}` }
    : { name, status: "failed", text: `fails; ${why}` }
}

function SubWorkflowWizard({
  named,
  answers,
  onClose,
}: {
  named: TemplateRef
  answers: ParameterValues
  onClose: () => void
}) {
  const { data, error } = useQuery<Template>(templateApiPath(named), { live: false })
  return data ? (
    <Wizard template={data} inherited={answers} onClose={onClose} />
  ) : (
    <ProblemNote problem={error} />
  )
}

const focusOnMount = (link: HTMLElement | null) => link?.focus()

const Registered = ({ id, isScheduled, problem }: Registration) => (
  <>
    <p role="status">
      <span className="status is-completed">
        <i aria-hidden="true" />
        {id} is registered.
      </span>{" "}
      {isScheduled &&
        (problem ? "Its schedule is not set up:" : <a href={href(["triggers", id])}>Its schedule</a>)}
      {isScheduled && !problem && " starts it."}
    </p>
    <ProblemNote problem={problem} />
    <footer>
      <a ref={focusOnMount} className="button primary" href={href(["workflows", id])}>
        Open the workflow
      </a>
    </footer>
  </>
)
