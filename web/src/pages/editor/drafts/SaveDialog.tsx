/** Keep the drawing as a new version; behind one that somebody else has saved meanwhile, merged with that. */

import { useState } from "react"
import { at, type Definition, get, post, type Problem, type Workflow } from "../../../api"
import { bytes } from "../../../format"
import { useQuery } from "../../../live"
import { Dialog } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { listOf, useAll } from "../../../parts/rows"
import { TextArea } from "../../../parts/TextArea"
import { go } from "../../../route"
import { withoutPins } from "./merge"
import { isVersion, Merging, useMerge } from "./Merging"
import type { Draft } from "./useStory"

const WORKFLOWS = listOf<Workflow>("workflows")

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
  const { data: newest, reload } = useQuery<Workflow>(isSameWorkflow ? at("workflows", id) : null)
  const newer = newest && base && !isVersion(newest, base) ? newest : undefined
  const merging = useMerge(draft.story, definition, newer)
  /** The version that this dialog says it goes behind. */
  const before = isSameWorkflow ? (newest ?? base) : rows.find((one) => one.id === id)
  const behind = before?.version ?? 0
  const pins = (merging.merge?.definition ?? definition)._samples

  const save = async (button: string) => {
    const whole = newer && button !== "mine" ? merging.done : definition
    if (!whole) return ""
    if (button === "look") {
      draft.rebase(newer!, whole)
      return `Merged with version ${behind}, and not saved yet`
    }
    draft.settle() // what is sent is known by its step of the way back when it has become a version
    try {
      const saved = await post<Workflow>("/v1/workflows", {
        id,
        name: whole.name ?? base?.name ?? "",
        description,
        workflow: keepsPins ? whole : withoutPins(whole),
        if_version: behind,
        if_hash: before?.hash || undefined,
      })
      draft.saved()
      go(["workflows", saved.id])
      return saved.version < behind
        ? `This is the same as version ${saved.version}; version ${behind} stays the newest`
        : `Saved as version ${saved.version}`
    } catch (error) {
      if ((error as Problem).status !== 409 || !isSameWorkflow) throw error
      if (isVersion(await get<Workflow>(at("workflows", id)), before!)) throw error
      reload() // somebody was faster, and the dialog shows both
      return ""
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
          ) : !behind ? (
            <small>Letters, digits and . _ - : ~</small>
          ) : (
            <small className={isSameWorkflow ? "" : "wait"}>
              {!isSameWorkflow && "There is such a workflow, and yours takes its place. "}
              It becomes version {behind + 1} of {id}; executions under way keep theirs.
            </small>
          )}
        </div>
        {newer && <Merging of={merging} newest={newer} />}
        <TextArea label="What has changed" text={description} onText={setDescription} rows={2} />
        {!!pins && Object.keys(pins).length > 0 && (
          <div className="field">
            <label>
              <input
                type="checkbox"
                checked={keepsPins}
                onChange={({ target }) => setKeepsPins(target.checked)}
              />{" "}
              Save the pinned values with it ({bytes(JSON.stringify(pins).length)})
            </label>
            <small>
              {keepsPins
                ? "Whoever may read the workflow sees them, and they are not sealed: leave out what is real data."
                : "They are left out, and end with the draft."}
            </small>
          </div>
        )}
        <footer className="draft-saving">
          {/* First, so that Enter in a field means this one. */}
          <button className="primary" disabled={!!newer && !merging.done}>
            {newer ? "Save both" : "Save"}
          </button>
          {newer && (
            <>
              <button value="look" disabled={!merging.done}>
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
