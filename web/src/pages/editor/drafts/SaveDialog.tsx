/** Saves the workflow as a live or staged version, and merges any version that was saved in the meantime. */

import { useState } from "react"
import { apiPath, type Definition, get, post, type Problem, type Workflow } from "../../../api"
import { brief, bytes } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog, ProblemNote, showToast } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { listOf, useAllRows } from "../../../components/pagination"
import { CheckField } from "../../../components/fields/SimpleFields"
import { TextArea } from "../../../components/fields/TextArea"
import { toValidationIssue, type ValidationIssue } from "../../../components/useValidation"
import { countBrokenCallers, Callers, useCompatibility } from "../../../releases/Callers"
import { type Labels, LIVE, versionStatusOf, versionUrl } from "../../../releases/labels"
import { go } from "../../../route"
import { isSameVersion, planSave, type RemoteVersions, describeSave, describeWarning } from "./savePlan"
import { areEquivalent, isDeepEqual, withoutPins } from "./merge"
import { MergeReview, useMerge } from "./MergeReview"
import type { DraftHistory } from "./useDraftHistory"

const WORKFLOWS = listOf<Workflow>("workflows")
/** Matches the path of a problem that the editor can show at a step or at a field of the workflow. */
const DEFINITION_PATH = /^(nodes|edges|policy|inputs)[.[]/
const WARNING_TOASTS_MAX = 3

const RELEASE_MODES = {
  live: "Immediately",
  steps: "Gradually, with a canary release",
  hold: "Later (stage this version)",
}
type ReleaseMode = keyof typeof RELEASE_MODES

async function fetchRemoteVersions<T = RemoteVersions>(path: string, signal?: AbortSignal) {
  const current = await get<Workflow>(path, signal)
  const { id, version, newest_version = version } = current
  if (newest_version === version) return { current, newest: current } as T
  const [newest, known] = await Promise.all([
    get<Workflow>(versionUrl(id, newest_version), signal),
    get<Labels>(`${path}/labels`, signal),
  ])
  return { current, newest, isLeft: !versionStatusOf(known, newest) } as T
}

interface SaveProps {
  draft: DraftHistory
  definition: Definition
  /** Whether to continue with the "Add trigger" dialog after saving. */
  addsTrigger: boolean
  /** Receives the problems of a definition that the node has refused. */
  onRefused: (issues: ValidationIssue[]) => void
  onClose: () => void
}

export function SaveDialog({ draft, definition, addsTrigger, onRefused, onClose }: SaveProps) {
  const { base } = draft.editHistory
  const { rows } = useAllRows("/v1/workflows", WORKFLOWS)
  const suggestedId = base?.id ?? definition.workflow_id ?? ""
  /** The ID is not trusted here, because the user who starts an execution can give its workflow any ID. */
  const isIdTaken = draft.key.startsWith("execution ") && !base && rows.some((one) => one.id === suggestedId)
  const [typed, setId] = useState<string>()
  const id = typed ?? (isIdTaken ? "" : suggestedId)
  const [description, setDescription] = useState("")
  const [chosenPins, setIncludesPins] = useState<boolean>()
  const isSameWorkflow = base?.id === id
  const [mergesStaged, setMergesStaged] = useState<boolean>()
  const [chosenMode, setMode] = useState<ReleaseMode>()
  const { data, error } = useQuery<RemoteVersions>(isSameWorkflow ? apiPath("workflows", id) : null, {
    by: fetchRemoteVersions,
  })
  const isDeleted = error?.status === 404
  const remote = isDeleted ? undefined : data
  const plan = remote && base && planSave(base, remote, mergesStaged)
  const newer = plan?.theirs
  const merging = useMerge(draft.editHistory, definition, newer)
  const current = isSameWorkflow ? remote?.current : rows.find((one) => one.id === id)
  const before = plan?.predecessor ?? current
  const parentVersion = before?.version ?? 0
  const definitionToSave = merging.merge?.definition ?? definition
  const pins = definitionToSave._samples
  /** New pins can hold real data, so they are saved only on request. Until then, the saved pins stay. */
  const savedPins = (newer ?? base)?.workflow?._samples
  const hasNewPins = !!pins && Object.keys(pins).length > 0 && !isDeepEqual(pins, savedPins)
  const includesPins = chosenPins ?? !hasNewPins
  const withChosenPins = (one: Definition): Definition =>
    includesPins ? one : { ...withoutPins(one), ...(hasNewPins && savedPins ? { _samples: savedPins } : {}) }
  const labels = useQuery<Labels>(current ? apiPath("workflows", id, "labels") : null)
  /** Until all cluster members support labels, even a layout change creates a version, which is live immediately. */
  const hasLabels = labels.error?.status !== 409
  const same = [remote?.current, remote?.newest].find(
    (one) => hasLabels && one && areEquivalent(one.workflow!, withChosenPins(definitionToSave)),
  )
  const live = current?.live_version
  const releasing = current?.releasing_version
  const isLayoutOnly = !!same && same.version === live
  const modes: ReleaseMode[] = releasing
    ? ["hold"]
    : isLayoutOnly || !hasLabels
      ? ["live"]
      : same?.turned_back
        ? ["steps", "hold"]
        : live
          ? ["live", "steps", "hold"]
          : ["live", "hold"]
  const preferredMode = chosenMode ?? (plan?.isAhead || live === null ? "hold" : "live")
  const mode = modes.includes(preferredMode) ? preferredMode : modes.at(-1)!
  const callers = useCompatibility(id, live && !isLayoutOnly ? definitionToSave : undefined, LIVE)
  const [forced, setForced] = useState<typeof callers.found>()
  const isForced = countBrokenCallers(callers.found) > 0 && forced === callers.found
  const isKnown = !isSameWorkflow || !!data || !!error

  const save = async (button: string) => {
    const toSave = newer && button !== "mine" ? merging.done : definition
    if (!toSave) return ""
    if (button === "look") {
      draft.rebase(newer!, toSave)
      return `Merged version ${parentVersion} into your draft. The draft is not saved yet.`
    }
    draft.settle() // a later merge recognizes the saved version by this undo step
    const own = isSameWorkflow && !isDeleted ? base : undefined
    try {
      const saved = await post<Workflow>("/v1/workflows", {
        id,
        name: toSave.name ?? base?.name ?? "",
        description,
        workflow: withChosenPins(toSave),
        if_version: (before ?? own)?.version ?? 0,
        if_hash: (before ?? own)?.hash || undefined,
        hold: mode !== "live" || undefined,
        check_callers: mode === "live" && !isForced,
      })
      draft.saved()
      const version = saved.version === saved.live_version ? undefined : `${saved.version}`
      go(["workflows", saved.id], {
        version,
        release: mode === "steps" ? version : undefined,
        add: addsTrigger ? "trigger" : undefined,
      })
      for (const text of saved.warnings?.slice(0, WARNING_TOASTS_MAX) ?? [])
        showToast(describeWarning(text, toSave))
      return describeSave(saved, current, mode !== "live")
    } catch (error) {
      const places = (error as Problem).places?.filter(({ path }) => DEFINITION_PATH.test(path)) ?? []
      if (places.length) {
        onRefused(places.map((place) => toValidationIssue(place, toSave)))
        return ""
      }
      if ((error as Problem).code === "callers_break") callers.reload()
      if ((error as Problem).status !== 409 || !isSameWorkflow) throw error
      const found = planSave(base!, await fetchRemoteVersions(apiPath("workflows", id)), mergesStaged)
      if (!found.theirs || (before && isSameVersion(found.theirs, before))) throw error
      return "" // another user saved first, so the dialog now shows the merge
    }
  }
  return (
    <Dialog title="Save workflow" onClose={onClose} wide={!!newer}>
      <Form work={save} onDone={onClose}>
        <div className="field">
          <label htmlFor="workflow-id">Workflow ID</label>
          <input
            id="workflow-id"
            required
            pattern="[A-Za-z0-9._~:\-]+"
            title="Use letters, digits and . _ - : ~"
            value={id}
            onChange={(event) => setId(event.target.value)}
          />
          {isIdTaken && !id ? (
            <small className="wait">
              A workflow with the ID {suggestedId} already exists, and this draft is not based on it. Enter a
              different ID, or enter {suggestedId} to replace that workflow.
            </small>
          ) : !current ? (
            <small>Use letters, digits and . _ - : ~</small>
          ) : (
            <small className={isSameWorkflow ? "" : "wait"}>
              {!isSameWorkflow && "A workflow with this ID already exists. Saving replaces it. "}
              {same
                ? `The behavior is the same as in version ${same.version}, so saving only updates that version's layout.`
                : `Saving creates version ${(current.newest_version ?? parentVersion) + 1} of ${id}. Running executions are not affected.`}
            </small>
          )}
        </div>
        {!remote && !isDeleted && <ProblemNote problem={error} />}
        {before?.turned_back && (
          <p className="note wait">This draft is based on version {parentVersion}, which was rolled back.</p>
        )}
        {plan?.staged && (
          <CheckField
            label={`Merge with version ${plan.staged.version}`}
            value={plan.mergesStaged}
            onChange={setMergesStaged}
            hint={
              <>
                That version is newer and{" "}
                {plan.staged.version === releasing ? "is being released" : "is not live"}
                {plan.staged.description && ` (“${brief(plan.staged.description, 200)}”)`}.{" "}
                {!plan.mergesStaged && "Your version will not include its changes."}
              </>
            }
          />
        )}
        {newer && <MergeReview of={merging} newest={newer} />}
        {!same && (
          <TextArea label="Description of changes" text={description} onText={setDescription} rows={2} />
        )}
        {!!pins && Object.keys(pins).length > 0 && (
          <CheckField
            label={`Include pinned sample data (${bytes(JSON.stringify(pins).length)})`}
            value={includesPins}
            onChange={setIncludesPins}
            hint={
              includesPins
                ? "Sample data is not encrypted, and anyone who can read the workflow can see it. Do not include real data."
                : `${hasNewPins ? "New and changed" : "The"} sample data will be deleted with the draft.`
            }
          />
        )}
        {!!releasing && !same && (
          <p className="note wait" role="status">
            Version {releasing} is being released, so this version will be staged. You can release it after
            that release ends.
          </p>
        )}
        {modes.length > 1 && (
          <fieldset className="draft-clash">
            <legend>Go live</legend>
            {modes.map((one) => (
              <label key={one}>
                <input type="radio" name="way" checked={one === mode} onChange={() => setMode(one)} />
                {RELEASE_MODES[one]}
              </label>
            ))}
          </fieldset>
        )}
        <Callers
          found={callers.found}
          isForced={isForced}
          onForced={mode === "live" ? (is) => setForced(is ? callers.found : undefined) : undefined}
        />
        <footer className="draft-saving">
          {/* This button comes first, so that Enter in a field triggers it. */}
          <button className="primary" disabled={!isKnown || (!!newer && !merging.done)}>
            {newer ? "Merge and save" : "Save"}
          </button>
          {newer && (
            <>
              <button value="look" formNoValidate disabled={!merging.done}>
                Merge and review
              </button>
              <button
                value="mine"
                className="quiet"
                title={`Save without the changes in version ${parentVersion}`}
              >
                Save without merging
              </button>
            </>
          )}
        </footer>
      </Form>
    </Dialog>
  )
}
