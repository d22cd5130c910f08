/** Keep the drawing as a version, live or held; behind one that somebody else has saved meanwhile, merged with that. */

import { useState } from "react"
import { at, type Definition, get, post, type Problem, type Workflow } from "../../../api"
import { brief, bytes } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog, ProblemNote } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { listOf, useAll } from "../../../parts/rows"
import { CheckField } from "../../../parts/SimpleFields"
import { TextArea } from "../../../parts/TextArea"
import { brokenBy, Callers, useCompatibility } from "../../../releases/Callers"
import { type Labels, LIVE, standingOf, versionAt } from "../../../releases/labels"
import { go } from "../../../route"
import { isVersion, meetingOf, type There, toldSaved } from "./meeting"
import { meansTheSame, withoutPins } from "./merge"
import { Merging, useMerge } from "./Merging"
import type { Draft } from "./useStory"

const WORKFLOWS = listOf<Workflow>("workflows")

const WAYS = {
  live: "At once",
  steps: "Step by step: I set up its release next",
  hold: "Not yet: hold it",
}
type Way = keyof typeof WAYS

async function thereAt<T = There>(path: string, signal?: AbortSignal) {
  const current = await get<Workflow>(path, signal)
  const { id, version, newest_version = version } = current
  if (newest_version === version) return { current, newest: current } as T
  const [newest, known] = await Promise.all([
    get<Workflow>(versionAt(id, newest_version), signal),
    get<Labels>(`${path}/labels`, signal),
  ])
  return { current, newest, isLeft: !standingOf(known, newest) } as T
}

interface SaveProps {
  draft: Draft
  definition: Definition
  onClose: () => void
}

export function SaveDialog({ draft, definition, onClose }: SaveProps) {
  const { base } = draft.story
  const { rows } = useAll("/v1/workflows", WORKFLOWS)
  const named = base?.id ?? definition.workflow_id ?? ""
  /** Whoever starts an execution may give its workflow any id. */
  const isClaimed = draft.key.startsWith("execution ") && !base && rows.some((one) => one.id === named)
  const [typed, setId] = useState<string>()
  const id = typed ?? (isClaimed ? "" : named)
  const [description, setDescription] = useState("")
  const [keepsPins, setKeepsPins] = useState(true)
  const isSameWorkflow = base?.id === id
  const [takesAside, setTakesAside] = useState<boolean>()
  const [chosenWay, setWay] = useState<Way>()
  const { data, error, reload } = useQuery<There>(isSameWorkflow ? at("workflows", id) : null, {
    by: thereAt,
  })
  const isDeleted = error?.status === 404
  const there = isDeleted ? undefined : data
  const meeting = there && base && meetingOf(base, there, takesAside)
  const newer = meeting?.theirs
  const merging = useMerge(draft.story, definition, newer)
  const current = isSameWorkflow ? there?.current : rows.find((one) => one.id === id)
  const before = meeting?.behind ?? current
  const behind = before?.version ?? 0
  const drawn = merging.merge?.definition ?? definition
  const pins = drawn._samples
  const labels = useQuery<Labels>(current ? at("workflows", id, "labels") : null, { live: false })
  /** Until all members know them, each drawing is a version, and is live at once. */
  const hasLabels = labels.error?.status !== 409
  const same = [there?.current, there?.newest].find(
    (one) => hasLabels && one && meansTheSame(one.workflow!, keepsPins ? drawn : withoutPins(drawn)),
  )
  const live = current?.live_version
  const releasing = current?.releasing_version
  const isRedraw = !!same && same.version === live
  const ways: Way[] = releasing
    ? ["hold"]
    : isRedraw || !hasLabels
      ? ["live"]
      : same?.turned_back
        ? ["steps", "hold"]
        : live
          ? ["live", "steps", "hold"]
          : ["live", "hold"]
  const wanted = chosenWay ?? (meeting?.isAhead || live === null ? "hold" : "live")
  const way = ways.includes(wanted) ? wanted : ways.at(-1)!
  const callers = useCompatibility(id, live && !isRedraw ? drawn : undefined, LIVE)
  const [forced, setForced] = useState<typeof callers.found>()
  const isForced = brokenBy(callers.found) > 0 && forced === callers.found
  const isKnown = !isSameWorkflow || !!data || !!error

  const save = async (button: string) => {
    const whole = newer && button !== "mine" ? merging.done : definition
    if (!whole) return ""
    if (button === "look") {
      draft.rebase(newer!, whole)
      return `Merged with version ${behind}, and not saved yet`
    }
    draft.settle() // what is sent is known by its step of the way back when it has become a version
    const own = isSameWorkflow && !isDeleted ? base : undefined
    try {
      const saved = await post<Workflow>("/v1/workflows", {
        id,
        name: whole.name ?? base?.name ?? "",
        description,
        workflow: keepsPins ? whole : withoutPins(whole),
        if_version: (before ?? own)?.version ?? 0,
        if_hash: (before ?? own)?.hash || undefined,
        hold: way !== "live" || undefined,
        check_callers: (way === "live" && !isForced) || undefined,
      })
      draft.saved()
      const version = saved.version === saved.live_version ? undefined : `${saved.version}`
      go(["workflows", saved.id], { version, release: way === "steps" ? version : undefined })
      return toldSaved(saved, current, way !== "live")
    } catch (error) {
      if ((error as Problem).code === "callers_break") callers.reload()
      if ((error as Problem).status !== 409 || !isSameWorkflow) throw error
      const found = meetingOf(base!, await thereAt(at("workflows", id)), takesAside)
      reload()
      if (!found.theirs || (before && isVersion(found.theirs, before))) throw error
      return "" // somebody was faster, and the dialog shows both
    }
  }
  return (
    <Dialog title="Save a new version" onClose={onClose} wide={!!newer}>
      <Form work={save} onDone={onClose}>
        <div className="field">
          <label htmlFor="workflow-id">Id</label>
          <input
            id="workflow-id"
            required
            pattern="[A-Za-z0-9._~:\-]+"
            title="Letters, digits and . _ - : ~"
            value={id}
            onChange={(event) => setId(event.target.value)}
          />
          {isClaimed && !id ? (
            <small className="wait">
              {named} is the id of a registered workflow, and this drawing was not begun from that. Give it
              another one; type {named} only to replace that workflow.
            </small>
          ) : !current ? (
            <small>Letters, digits and . _ - : ~</small>
          ) : (
            <small className={isSameWorkflow ? "" : "wait"}>
              {!isSameWorkflow && "There is such a workflow, and yours takes its place. "}
              {same
                ? `It does the same as version ${same.version}, which keeps its number and gets this drawing.`
                : `It becomes version ${(current.newest_version ?? behind) + 1} of ${id}; executions under way keep theirs.`}
            </small>
          )}
        </div>
        {!there && !isDeleted && <ProblemNote problem={error} />}
        {before?.turned_back && (
          <p className="note wait">Version {behind} was turned back, and this drawing goes on from it.</p>
        )}
        {meeting?.aside && (
          <CheckField
            label={`Merge it with version ${meeting.aside.version}`}
            value={meeting.takesAside}
            onChange={setTakesAside}
            hint={
              <>
                That one is newer, and{" "}
                {meeting.aside.version === releasing ? "is being released" : "is not live"}
                {meeting.aside.description && ` (“${brief(meeting.aside.description, 200)}”)`}.{" "}
                {!meeting.takesAside && "Yours is saved without what it has changed."}
              </>
            }
          />
        )}
        {newer && <Merging of={merging} newest={newer} />}
        {!same && <TextArea label="What has changed" text={description} onText={setDescription} rows={2} />}
        {!!pins && Object.keys(pins).length > 0 && (
          <CheckField
            label={`Save the pinned values with it (${bytes(JSON.stringify(pins).length)})`}
            value={keepsPins}
            onChange={setKeepsPins}
            hint={
              keepsPins
                ? "Whoever may read the workflow sees them, and they are not sealed: leave out what is real data."
                : "They are left out, and end with the draft."
            }
          />
        )}
        {!!releasing && !same && (
          <p className="note wait" role="status">
            Version {releasing} is being released, so this one is held: release it when that has ended.
          </p>
        )}
        {ways.length > 1 && (
          <fieldset className="draft-clash">
            <legend>When it goes live</legend>
            {ways.map((one) => (
              <label key={one}>
                <input type="radio" name="way" checked={one === way} onChange={() => setWay(one)} />
                {WAYS[one]}
              </label>
            ))}
          </fieldset>
        )}
        <Callers
          found={callers.found}
          isForced={isForced}
          onForced={way === "live" ? (is) => setForced(is ? callers.found : undefined) : undefined}
        />
        <footer className="draft-saving">
          {/* First, so that Enter in a field means this one. */}
          <button className="primary" disabled={!isKnown || (!!newer && !merging.done)}>
            {newer ? "Save both" : "Save"}
          </button>
          {newer && (
            <>
              <button value="look" formNoValidate disabled={!merging.done}>
                Merge, and look at it first
              </button>
              <button value="mine" className="quiet" title={`Without what version ${behind} has changed`}>
                Save mine alone
              </button>
            </>
          )}
        </footer>
      </Form>
    </Dialog>
  )
}
