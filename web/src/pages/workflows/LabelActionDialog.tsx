/**
 * The dialogs that release, move, remove or roll back a label.
 *
 * Each dialog remembers the labels from when it was opened, and the node rejects the action if they have moved
 * since. Two concurrent rollbacks therefore go back only once.
 */

import { useState } from "react"
import { apiPath, post, type Problem, send, type Workflow } from "../../api"
import { Dialog } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { countBrokenCallers, Callers, ForceCheckbox, useCompatibility } from "../../releases/Callers"
import {
  labelOf,
  type Labels,
  LIVE,
  percent,
  parseIntervalSeconds,
  expectedVersion,
  parseReleaseSteps,
  runningRelease,
} from "../../releases/labels"
import { versionOptions } from "../../releases/PinField"
import { updateQueryParams } from "../../route"

export interface LabelAction {
  verb: "release" | "label" | "unlabel" | "go-on" | "hold" | "rollback"
  /** The label's name, or "" to create one. */
  label: string
  version?: number
}

export type OpenLabelAction = (request: LabelAction) => void

interface LabelActionDialogProps extends LabelAction {
  known: Labels
  versions: Workflow[]
  onClose: () => void
}

export function LabelActionDialog(props: LabelActionDialogProps) {
  const [known] = useState(props.known)
  const ActionDialog =
    props.verb === "release" ? ReleaseDialog : props.verb === "label" ? LabelDialog : ConfirmActionDialog
  return <ActionDialog {...props} known={known} />
}

const ReasonInput = (field: { value: string; onText: (text: string) => void }) => (
  <TextField label="Reason" placeholder="Saved in the label history" maxLength={1000} {...field} />
)

/** Text in the errors that `force` overrides: a new data subject, or an undeclared key. */
const FORCE = "--force (`force`)"

/** Offer a checkbox after an error that `force` can override. It applies only while the arguments stay the same. */
function useForce(...request: unknown[]) {
  const about = JSON.stringify(request)
  const [refused, setRefused] = useState<{ about: string; isForced: boolean }>()
  const isOffered = refused?.about === about
  return {
    isForced: isOffered && refused.isForced,
    offer: () => setRefused({ about, isForced: false }),
    tick: isOffered && (
      <ForceCheckbox value={refused.isForced} onChange={(isForced) => setRefused({ about, isForced })} />
    ),
  }
}

/** The shared state and fields of the two dialogs that point a label to a version. */
function useTarget({ known, versions, version: first }: LabelActionDialogProps, label: string, key = "") {
  const [version, setVersion] = useState(first ?? known.newest_version)
  const [reason, setReason] = useState("")
  const from = labelOf(known, label)?.version
  const { found, reload } = useCompatibility(known.id, from && from !== version ? version : undefined, label)
  const [forced, setForced] = useState<typeof found>()
  const forceOption = useForce(version, label, key)
  const force = countBrokenCallers(found) ? forced === found : forceOption.isForced
  const isRolledBack = versions.some((one) => one.version === version && one.turned_back)
  return {
    version,
    from,
    move: (method: "POST" | "PUT", path: string, more = {}) =>
      send<Labels>(method, path, {
        version,
        reason,
        force,
        if_version: expectedVersion(known, label),
        ...more,
      }).catch((problem) => {
        if (problem.code === "callers_break") reload()
        else if (problem.message.includes(FORCE)) {
          problem.message = problem.message.replace(FORCE, "“Proceed anyway”")
          forceOption.offer()
        }
        throw problem
      }),
    above: (
      <SelectField
        label="Version"
        value={`${version}`}
        onText={(text) => setVersion(Number(text))}
        options={versionOptions(known, versions)}
        hint={
          from === version
            ? `${label} already points to this version.`
            : isRolledBack && <span className="wait">This version was rolled back earlier.</span>
        }
      />
    ),
    below: (
      <>
        <ReasonInput value={reason} onText={setReason} />
        <Callers found={found} isForced={force} onForced={(is) => setForced(is ? found : undefined)} />
        {!countBrokenCallers(found) && forceOption.tick}
      </>
    ),
  }
}

function ReleaseDialog(props: LabelActionDialogProps) {
  const { known, onClose } = props
  const [label, setLabel] = useState(props.label)
  const [steps, setSteps] = useState("5, 25, 100")
  const [every, setEvery] = useState("15m")
  const [min, setMin] = useState("30")
  const [key, setKey] = useState("")
  const { version, from, move, above, below } = useTarget(props, label, key)
  const names = [...new Set([LIVE, ...known.labels.map(({ name }) => name)])]
  const release = async () => {
    const how = from && {
      steps: parseReleaseSteps(steps),
      every_s: parseIntervalSeconds(every),
      min: Number(min),
      by_key: key.trim() || undefined,
    }
    const started = runningRelease(
      await move("POST", apiPath("workflows", known.id, "release"), { label, ...how }),
    )
    // Starts from this page then use the live label.
    if (label === LIVE) updateQueryParams({ version: undefined, against: undefined })
    return `Version ${version} gets ${percent(started?.share ?? 100)} of new executions`
  }
  return (
    <Dialog title={`Release ${known.id}`} onClose={onClose}>
      <Form work={release} onDone={onClose}>
        <p>
          {from
            ? `The new version gets a growing share of new executions. If it performs significantly worse than version ${from}, ${label} is rolled back automatically.`
            : "No version is live yet, so this version gets all new executions immediately."}
        </p>
        <div className="abreast">
          {above}
          {names.length > 1 && (
            <SelectField
              label="Label"
              value={label}
              onText={setLabel}
              options={names.map((name) => [name, name])}
            />
          )}
        </div>
        {!!from && (
          <>
            <TextField
              label="Stages"
              value={steps}
              onText={setSteps}
              required
              hint="Percentage of new executions in each stage. Enter 100 to switch at once, with automatic rollback."
            />
            <div className="abreast">
              <TextField
                label="Stage duration"
                value={every}
                onText={setEvery}
                required
                hint="Minimum time in each stage."
              />
              <TextField
                label="Minimum executions"
                type="number"
                min={1}
                value={min}
                onText={setMin}
                required
                hint="Evaluated before the release advances."
              />
            </div>
            <TextField
              label="Routing key"
              value={key}
              onText={setKey}
              placeholder="inputs.customer"
              hint="Executions with the same key get the same version. If empty, each is assigned independently."
            />
          </>
        )}
        {below}
        <footer>
          <button className="primary" disabled={from === version}>
            Release
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function LabelDialog(props: LabelActionDialogProps) {
  const { known, onClose } = props
  const [label, setLabel] = useState(props.label)
  const { version, from, move, above, below } = useTarget(props, label)
  const put = async () => {
    await move("PUT", apiPath("workflows", known.id, "labels", label))
    return `${label} points to version ${version}`
  }
  return (
    <Dialog title={props.label ? `Move label ${label}` : "Create label"} onClose={onClose}>
      <Form work={put} onDone={onClose}>
        {!props.label && (
          <TextField
            label="Name"
            required
            placeholder="staging"
            value={label}
            onText={(text) => setLabel(text.trim())}
            problem={label === LIVE ? "To move the live label, start a release." : undefined}
            hint={
              from
                ? `This label already exists, and will be moved from version ${from}.`
                : `Callers start this version as ${known.id}@${label || "staging"}.`
            }
          />
        )}
        {above}
        {below}
        <footer>
          <button className="primary" disabled={label === LIVE || from === version}>
            {from ? "Move label" : "Create label"}
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function dialogTexts({
  known,
  verb,
  label,
}: LabelActionDialogProps): [title: string, about: string, button: string, done: string] {
  const name = label === LIVE ? known.id : `${known.id}@${label}`
  const release = runningRelease(known, label)
  if (verb === "unlabel")
    return [
      `Remove label ${label}`,
      `Requests to start ${name} will be rejected. The version is not deleted.`,
      "Remove label",
      "Label removed",
    ]
  if (verb === "rollback" || !release) {
    const to = release?.old.version ?? labelOf(known, label)?.before
    const about = `All new executions will use version ${to}, effective immediately. Running executions stay on version ${expectedVersion(known, label)} unless you migrate them.`
    return [`Roll back ${name}`, about, `Roll back to version ${to}`, `Rolled back to version ${to}`]
  }
  const [version, share, next] = [
    release.new.version,
    percent(release.share),
    release.steps[release.step + 1],
  ]
  if (verb === "hold")
    return [
      "Pause release",
      `Version ${version} stays at ${share} of new executions until the release is resumed. Automatic rollback remains active.`,
      "Pause",
      "Release paused",
    ]
  if (release.status === "held")
    return [
      "Resume release",
      `The release resumes at ${share}, and advances automatically.`,
      "Resume",
      "Release resumed",
    ]
  if (!next)
    return [
      "Complete release",
      `The release ends now. Version ${version} gets all new executions, and automatic rollback stops.`,
      "Complete release",
      "Release completed",
    ]
  const gets = `Version ${version} gets ${percent(next)} of new executions`
  return [
    "Advance release",
    `${gets} immediately, without waiting for canary analysis.`,
    `Advance to ${percent(next)}`,
    gets,
  ]
}

function ConfirmActionDialog(props: LabelActionDialogProps) {
  const { known, verb, label, onClose } = props
  const [title, about, button, done] = dialogTexts(props)
  const [reason, setReason] = useState("")
  const { isForced, offer, tick } = useForce()
  const submit = async () => {
    const path = apiPath("workflows", known.id)
    const seen = { reason, if_version: expectedVersion(known, label) }
    if (verb === "unlabel")
      await send(
        "DELETE",
        `${path}/labels/${label}?if_version=${seen.if_version}&reason=${encodeURIComponent(reason)}&force=${isForced}`,
      ).catch((problem: Problem) => {
        if (problem.code === "callers_break") offer()
        throw problem
      })
    else if (verb === "rollback") await post(`${path}/rollback`, { ...seen, label })
    else if (verb === "hold") await post(`${path}/release/hold`, seen)
    else await post(`${path}/release/go-on`, { ...seen, if_move: known.moves[0]?.number })
    return done
  }
  return (
    <ConfirmDialog
      title={title}
      button={button}
      isSafe={verb !== "rollback" && verb !== "unlabel"}
      work={submit}
      onClose={onClose}
    >
      <p>{about}</p>
      <ReasonInput value={reason} onText={setReason} />
      {tick}
    </ConfirmDialog>
  )
}
