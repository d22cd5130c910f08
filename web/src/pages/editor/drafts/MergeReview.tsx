/** Shows how a draft and a newer saved version have each changed, and lets the user resolve conflicts. */

import { useEffect, useMemo, useState } from "react"
import { apiPath, type Definition, get, type Json, type Problem, type Workflow } from "../../../api"
import { brief, formatTime, pluralize } from "../../../format"
import { ProblemNote } from "../../../components/basics"
import { diffDefinitions } from "../../../components/diff/definitionDiff"
import { everLive, type Labels, versionUrl } from "../../../releases/labels"
import { renameSteps } from "../canvas/stepRenames"
import { definitionAt, normalizeForCanvas, UNDO_STEPS_MAX, type EditHistory } from "../editHistory"
import { ChangeSummary } from "./ChangeSummary"
import { isSameVersion } from "./savePlan"
import {
  type MergeConflict,
  areEquivalent,
  mergeDefinitions,
  renamesForMerge,
  findSavedSnapshot,
  type MergeSide,
} from "./merge"

const CONFLICTS_SHOWN_MAX = 50 // more are shown as these are resolved
const VERSIONS_SEARCHED_MAX = 20 // recent versions that are searched for a save of this draft

interface MergeInputs {
  newest: Workflow
  base: Definition
  /** Whether the workflow was deleted and created again. If so, `base` is empty, and everything counts as new. */
  isRecreated: boolean
  /** The draft, with its new steps renamed according to `names`. */
  mine: Definition
  names: Record<string, string>
}

async function loadMergeInputs(
  history: EditHistory,
  definition: Definition,
  newest: Workflow,
): Promise<MergeInputs> {
  const theirs = normalizeForCanvas(newest.workflow)
  const common = await findMergeBase(history, newest)
  const base = common ?? {}
  const names = renamesForMerge(base, definition, theirs)
  const mine = Object.keys(names).length ? (await renameSteps(definition, names)).definition : definition
  return { newest: { ...newest, workflow: theirs }, base, isRecreated: !common, mine, names }
}

/** Return the common ancestor of both sides, or undefined if the workflow was deleted and created again. */
async function findMergeBase({ base, past }: EditHistory, newest: Workflow): Promise<Definition | undefined> {
  const { id, version, hash } = base!
  if (newest.hash === hash) return normalizeForCanvas(newest.workflow)
  const fetchVersion = async (number: number) =>
    number === newest.version
      ? newest
      : get<Workflow>(versionUrl(id, number)).catch((problem: Problem) => {
          if (problem.status !== 404) throw problem // version numbers can have gaps
          return undefined
        })
  const baseVersion = version <= newest.version ? await fetchVersion(version) : undefined
  if (!baseVersion) return undefined
  const snapshots = past.map(definitionAt)
  let common = normalizeForCanvas(baseVersion.workflow)
  if (!isSameVersion(baseVersion, base!)) {
    // The version's layout was replaced, so only the draft can still have the original.
    const isHistoryComplete = past.length < UNDO_STEPS_MAX && past[0]?.base?.hash === hash
    const original = base!.workflow
      ? normalizeForCanvas(base!.workflow)
      : isHistoryComplete
        ? snapshots[0]
        : common
    if (!areEquivalent(original, common)) return undefined
    common = findSavedSnapshot(common, snapshots) ?? original
  }
  // A later version may be a save of this draft that went through a change request.
  for (
    let number = newest.version;
    number > Math.max(version, newest.version - VERSIONS_SEARCHED_MAX);
    number--
  ) {
    const later = await fetchVersion(number)
    const sent = later && findSavedSnapshot(normalizeForCanvas(later.workflow), snapshots)
    if (sent) return sent
  }
  // Their version may have bypassed a staged or rolled-back one. That version's additions do not count as removed.
  const liveVersions = await get<Labels>(apiPath("workflows", id, "labels")).then(
    everLive,
    (problem: Problem) => {
      if (problem.status !== 409) throw problem // some cluster members do not support labels yet
      return [version]
    },
  )
  const earlier = Math.max(0, ...liveVersions.filter((number) => number < version))
  const mayBeBypassed =
    version < newest.version && (baseVersion.turned_back || !liveVersions.includes(version))
  const other = mayBeBypassed && earlier ? await fetchVersion(earlier) : undefined
  if (!other) return common
  const distance = (from: Definition) => {
    const { changes, steps, edges } = diffDefinitions(from, normalizeForCanvas(newest.workflow))
    return changes.length + steps.size + edges.size
  }
  return distance(common) < distance(normalizeForCanvas(other.workflow))
    ? common
    : normalizeForCanvas(other.workflow)
}

/** Merge the draft with `newest`, and track the user's resolutions. Pass undefined if there is nothing to merge. */
export function useMerge(history: EditHistory, definition: Definition, newest: Workflow | undefined) {
  const [found, setFound] = useState<{ sides?: MergeInputs; problem?: Problem }>({})
  const [chosen, setChosen] = useState<Record<string, MergeSide>>({})
  useEffect(() => {
    let isCancelled = false
    setFound({})
    setChosen({})
    if (newest)
      loadMergeInputs(history, definition, newest).then(
        (sides) => isCancelled || setFound({ sides }),
        (problem: Problem) => isCancelled || setFound({ problem }),
      )
    return () => void (isCancelled = true)
  }, [definition, newest?.hash, newest?.version])
  const sides = newest && found.sides && isSameVersion(newest, found.sides.newest) ? found.sides : undefined
  const merge = useMemo(
    () => sides && mergeDefinitions(sides.base, sides.mine, sides.newest.workflow!, chosen),
    [sides, chosen],
  )
  const open = merge?.conflicts.filter(({ key }) => !chosen[key]) ?? []
  const choose = (key: string, side: MergeSide) => setChosen((before) => ({ ...before, [key]: side }))
  /** `done` is the merged workflow once all conflicts are resolved. */
  return {
    sides,
    isRedrawn: newest?.version === history.base?.version && !sides?.isRecreated,
    problem: found.problem,
    merge,
    chosen,
    open,
    choose,
    done: open.length ? undefined : merge?.definition,
  }
}

export function MergeReview({ of, newest }: { of: ReturnType<typeof useMerge>; newest: Workflow }) {
  const { sides, isRedrawn, problem, merge, chosen, open, choose } = of
  const theirs = `Version ${newest.version}`
  const later = new Set(open.slice(CONFLICTS_SHOWN_MAX))
  return (
    <>
      <p className="note wait" role="status">
        {isRedrawn ? (
          `The layout of version ${newest.version} changed while you were editing.`
        ) : (
          <>
            {sides?.isRecreated
              ? `${newest.id} was deleted and recreated while you were editing. Its version ${newest.version}`
              : `${theirs} is newer than the version that you edited. It`}{" "}
            was saved at {formatTime(newest.created_at)}
            {newest.description && ` (“${brief(newest.description, 200)}”)`}.
          </>
        )}{" "}
        {merge &&
          (merge.conflicts.length
            ? `Resolve ${pluralize(merge.conflicts.length, "conflict")} to merge the changes.`
            : !sides?.isRecreated && "The changes can be merged without conflicts.")}
        {sides?.isRecreated &&
          " The merge contains the steps of both workflows, with two copies of each step that differs. Review it before you save."}
      </p>
      <ProblemNote problem={problem} />
      {sides && (
        <>
          <div className="draft-sides">
            <ChangeSummary
              title={`Changes in version ${newest.version}`}
              before={sides.base}
              after={sides.newest.workflow!}
            />
            <ChangeSummary title="Your changes" before={sides.base} after={sides.mine} />
          </div>
          {Object.entries(sides.names).map(([id, free]) => (
            <p key={id}>
              Both versions add a step <code>{id}</code>. Yours will be renamed to <code>{free}</code>.
            </p>
          ))}
        </>
      )}
      {merge?.conflicts
        .filter((conflict) => !later.has(conflict))
        .map((conflict) => (
          <fieldset key={conflict.key} className="draft-clash">
            <legend>
              {conflict.step || "Workflow"} <span className="mono">{conflict.field}</span>
            </legend>
            {(["theirs", "mine"] as const).map((side) => (
              <label key={side}>
                <input
                  type="radio"
                  name={conflict.key}
                  checked={chosen[conflict.key] === side}
                  onChange={() => choose(conflict.key, side)}
                />
                <span>{side === "mine" ? "Your draft" : theirs}:</span>{" "}
                <ConflictOption conflict={conflict} side={side} />
              </label>
            ))}
          </fieldset>
        ))}
    </>
  )
}

function ConflictOption({ conflict, side }: { conflict: MergeConflict; side: MergeSide }) {
  if (!conflict.field) return conflict[side] ? "Keep the step" : "Delete the step"
  return conflict[side] === undefined ? (
    "Delete the value"
  ) : (
    <code>{brief(conflict[side] as Json, 2000) || '""'}</code>
  )
}
