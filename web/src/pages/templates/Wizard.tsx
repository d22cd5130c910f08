/** The dialog that creates a workflow from a template: parameters, dependencies, test runs and a trigger. */

import { useEffect, useRef, useState } from "react"
import { apiPath, post, type Problem, send } from "../../api"
import { useQuery } from "../../live"
import { Dialog, ProblemNote } from "../../components/basics"
import { Form } from "../../components/Form"
import { CheckField, TextField } from "../../components/fields/SimpleFields"
import { MissingDependencies } from "../../templates/MissingDependencies"
import { Parameters } from "../../templates/Parameters"
import {
  type ParameterValues,
  parameterErrors,
  type MissingDependency,
  type InstantiatedTemplate,
  type TemplateRef,
  type SampleOutcome,
  type Schedule,
  type Template,
  templateApiPath,
  describeTrigger,
} from "../../templates/types"
import { useDryRun } from "../../templates/useDryRun"
import { type SampleResult, SampleResults } from "../../templates/SampleResults"
import { isRevisionConflict } from "../../triggers/revisionConflict"
import { useWorkflowTriggers } from "../../triggers/useWorkflowTriggers"
import { runSample } from "./runSample"
import { triggerKindOf, useMissingSigningSecrets } from "./templateTrigger"
import { type Creation, WorkflowCreated } from "./WorkflowCreated"

const WORKFLOW_ID_PATTERN = /^[A-Za-z0-9._~:-]+$/

interface UseTemplateResponse extends InstantiatedTemplate {
  existing_version: number | null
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
  const isValidId = WORKFLOW_ID_PATTERN.test(id)
  const oldTrigger = useWorkflowTriggers(isValidId && template.schedule ? id : null).find(
    ({ name }) => name === id,
  )
  // A webhook does nothing until it is called, whereas other triggers start executions immediately.
  const [createsTrigger, setCreatesTrigger] = useState(!!template.schedule?.when.hook)
  const [replacedTrigger, setReplacedTrigger] = useState<string>()
  const hasTrigger = oldTrigger ? replacedTrigger === id : createsTrigger
  const [isForced, setForced] = useState(false)
  const [isStopped, setStopped] = useState(false)
  const [called, setCalled] = useState<string>()
  const [done, setDone] = useState<Creation>()
  const footer = useRef<HTMLElement>(null)
  const path = `${templateApiPath(template)}/use`
  const body = { id: isValidId ? id : undefined, answers, hash }
  const dryRun = useDryRun<UseTemplateResponse>(path, body)
  const missing = dryRun.found?.lacks ?? []
  const schedule = dryRun.found?.schedule ?? template.schedule
  const missingSecrets = useMissingSigningSecrets(hasTrigger ? schedule : null, id)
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
        found.push({ name, status: "waiting", text: `was not tested: ${(error as Problem).message}` })
        break
      }
    }
    show(true)
    return found
  }
  const work = async (button: string) => {
    if (button === "try") return tryAll().then(() => "")
    if (missingSecrets.length) throw new Error("Create the webhook's signing secret first.")
    const found = testRun?.of === answers && testRun.isWhole ? testRun.verdicts : await tryAll()
    setStopped(true)
    if (!isForced && found.some(({ status }) => status === "failed"))
      throw new Error("The workflow was not created, because it fails a test with sample data.")
    const if_version = isReplaced ? existing : 0
    const made = await post<UseTemplateResponse>(path, {
      ...body,
      if_version,
      despite_lacks: isForced,
    }).catch((problem) => {
      dryRun.again()
      throw problem
    })
    const trigger =
      hasTrigger && made.schedule
        ? await saveTrigger(made.id, made.schedule, oldTrigger?.revision ?? 0)
        : undefined
    if (inherited && !trigger?.problem && !trigger?.address) return `Created the workflow ${made.id}`
    setDone({ id: made.id, isReplaced, trigger })
    return ""
  }
  return (
    <Dialog title={`Use template ${template.name}`} onClose={onClose} wide>
      {done ? (
        <WorkflowCreated {...done} />
      ) : (
        <Form work={work} onDone={onClose}>
          <button hidden /* Enter in a field triggers the first button */ />
          <TextField
            label="Workflow ID"
            value={id}
            onText={(text) => setId(text.trim())}
            readOnly={!!inherited}
            hint={
              inherited
                ? "The parent workflow refers to this ID."
                : "Use letters, digits, periods, underscores, hyphens, colons and tildes."
            }
            problem={
              existing && !isReplaced
                ? `The workflow ${id} already exists. Enter another ID, or replace it.`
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
            lacks={[...missing.filter((dependency) => !isAtField(dependency)), ...missingSecrets]}
            onFixed={dryRun.again}
            toWorkflow={(name) => (
              <button type="button" onClick={() => setCalled(name)}>
                Create workflow <span className="unseen">{name}</span>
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
                Empty fields use the template's defaults. Values are stored in the workflow as plain text, so
                put passwords in connections or secrets.
              </small>
            </p>
          )}
          {schedule && (
            <CheckField
              label={
                oldTrigger
                  ? `Replace the ${triggerKindOf(schedule)} ${id}`
                  : `Create the ${triggerKindOf(schedule)}`
              }
              value={hasTrigger}
              onChange={oldTrigger ? (is) => setReplacedTrigger(is ? id : undefined) : setCreatesTrigger}
              hint={
                oldTrigger && !hasTrigger ? (
                  `It stays as it is: ${oldTrigger.summary}.`
                ) : schedule.when.hook ? (
                  "You get a URL that starts the workflow."
                ) : (
                  <>
                    Starts the workflow automatically from now on: <code>{describeTrigger(schedule)}</code>
                  </>
                )
              }
            />
          )}
          {!fieldErrors.size && <ProblemNote problem={dryRun.problem} />}
          <SampleResults verdicts={verdicts} />
          {isBlocked && (isStopped || isForced) && (
            <CheckField
              label="Create the workflow anyway"
              value={isForced}
              onChange={setForced}
              hint="Executions may fail until you fix these problems."
            />
          )}
          <footer ref={footer}>
            {Object.keys(template.samples).length > 0 && (
              <button value="try" formNoValidate>
                Test with sample data
              </button>
            )}
            <button className="primary">Create workflow</button>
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

/** Save the template's trigger under the workflow's ID. `revision` is that of the trigger to replace, or 0. */
function saveTrigger(id: string, schedule: Schedule, revision: number): Promise<Creation["trigger"]> {
  const kind = triggerKindOf(schedule)
  return send<{ address?: string }>(
    "PUT",
    `${apiPath("schedules", id)}?if_revision=${revision}`,
    schedule,
  ).then(
    ({ address }) => ({ kind, address }),
    (problem: Problem) => {
      if (isRevisionConflict(problem))
        problem.message = revision
          ? `Someone else has just changed the trigger ${id}. Review it on the Triggers page.`
          : `Another trigger has the name ${id}. Add this one on the workflow's page, with another name.`
      return { kind, problem }
    },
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
  if (passed) return { name, status: "completed", text: "passed" }
  const why = `${differences[0].place}: ${differences[0].message}`
  return isAnswered && (status === "completed" || error?.code === "sample_missing")
    ? { name, status: "waiting", text: `has a different result with your values (${why})` }
    : { name, status: "failed", text: `failed (${why})` }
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
