/** Somebody has saved a newer version: what each side has changed, and the choice where they touch. */

import { useEffect, useMemo, useState } from "react"
import { at, type Definition, get, type Json, type Problem, type Workflow } from "../../../api"
import { brief, moment, several } from "../../../format"
import { ProblemNote } from "../../../parts/basics"
import { difference } from "../../../parts/difference"
import { everLive, type Labels, versionAt } from "../../../releases/labels"
import { renamed } from "../canvas/renaming"
import { definitionAt, drawable, STEPS_BACK_MAX, type Story } from "../story"
import { Changed } from "./Changed"
import { isVersion } from "./meeting"
import { type Clash, meansTheSame, merged, otherIds, sentAs, type Side } from "./merge"

const ASKED_MAX = 50 // more are shown when these are answered
const LOOKED_MAX = 20 // of the newest versions, for a save of this draft

interface Sides {
  newest: Workflow
  base: Definition
  /** Then `base` is empty: all is new on both sides. */
  isRemade: boolean
  /** With the `names` that its new steps have got. */
  mine: Definition
  names: Record<string, string>
}

async function sidesOf(story: Story, definition: Definition, newest: Workflow): Promise<Sides> {
  const theirs = drawable(newest.workflow)
  const common = await commonOf(story, newest)
  const base = common ?? {}
  const names = otherIds(base, definition, theirs)
  const mine = Object.keys(names).length ? (await renamed(definition, names)).definition : definition
  return { newest: { ...newest, workflow: theirs }, base, isRemade: !common, mine, names }
}

/** What both have gone on from. Of a workflow that was deleted and made again there is no such thing. */
async function commonOf({ base, past }: Story, newest: Workflow): Promise<Definition | undefined> {
  const { id, version, hash } = base!
  if (newest.hash === hash) return drawable(newest.workflow)
  const numbered = async (number: number) =>
    number === newest.version
      ? newest
      : get<Workflow>(versionAt(id, number)).catch((problem: Problem) => {
          if (problem.status !== 404) throw problem // numbers have gaps
          return undefined
        })
  const begun = version <= newest.version ? await numbered(version) : undefined
  if (!begun) return undefined
  const moments = past.map(definitionAt)
  let common = drawable(begun.workflow)
  if (!isVersion(begun, base!)) {
    // It was redrawn, and only the draft may still have it as it was.
    const isWhole = past.length < STEPS_BACK_MAX && past[0]?.base?.hash === hash
    const was = base!.workflow ? drawable(base!.workflow) : isWhole ? moments[0] : common
    if (!meansTheSame(was, common)) return undefined
    common = sentAs(common, moments) ?? was
  }
  // A later one may be a save of this draft, that others had to agree to.
  for (let number = newest.version; number > Math.max(version, newest.version - LOOKED_MAX); number--) {
    const later = await numbered(number)
    const sent = later && sentAs(drawable(later.workflow), moments)
    if (sent) return sent
  }
  // Theirs may have passed by a version that was held or turned back: they have not removed what that has added.
  const lives = await get<Labels>(at("workflows", id, "labels")).then(everLive, (problem: Problem) => {
    if (problem.status !== 409) throw problem // some members know no labels yet
    return [version]
  })
  const earlier = Math.max(0, ...lives.filter((number) => number < version))
  const mayBePassed = version < newest.version && (begun.turned_back || !lives.includes(version))
  const other = mayBePassed && earlier ? await numbered(earlier) : undefined
  if (!other) return common
  const distance = (from: Definition) => {
    const { changes, steps, edges } = difference(from, drawable(newest.workflow))
    return changes.length + steps.size + edges.size
  }
  return distance(common) < distance(drawable(other.workflow)) ? common : drawable(other.workflow)
}

/** `newest`: undefined where there is nothing to merge. */
export function useMerge(story: Story, definition: Definition, newest: Workflow | undefined) {
  const [found, setFound] = useState<{ sides?: Sides; problem?: Problem }>({})
  const [chosen, setChosen] = useState<Record<string, Side>>({})
  useEffect(() => {
    let isLeft = false
    setFound({})
    setChosen({})
    if (newest)
      sidesOf(story, definition, newest).then(
        (sides) => isLeft || setFound({ sides }),
        (problem: Problem) => isLeft || setFound({ problem }),
      )
    return () => void (isLeft = true)
  }, [definition, newest?.hash, newest?.version])
  const sides = newest && found.sides && isVersion(newest, found.sides.newest) ? found.sides : undefined
  const merge = useMemo(
    () => sides && merged(sides.base, sides.mine, sides.newest.workflow!, chosen),
    [sides, chosen],
  )
  const open = merge?.clashes.filter(({ key }) => !chosen[key]) ?? []
  const choose = (key: string, side: Side) => setChosen((before) => ({ ...before, [key]: side }))
  /** `done`: the merged workflow, once all is chosen. */
  return {
    sides,
    isRedrawn: newest?.version === story.base?.version && !sides?.isRemade,
    problem: found.problem,
    merge,
    chosen,
    open,
    choose,
    done: open.length ? undefined : merge?.definition,
  }
}

export function Merging({ of, newest }: { of: ReturnType<typeof useMerge>; newest: Workflow }) {
  const { sides, isRedrawn, problem, merge, chosen, open, choose } = of
  const theirs = `Version ${newest.version}`
  const later = new Set(open.slice(ASKED_MAX))
  return (
    <>
      <p className="note wait" role="status">
        {isRedrawn ? (
          `${theirs} was redrawn since you began.`
        ) : (
          <>
            {sides?.isRemade
              ? `${newest.id} was deleted and made again since you began: its version ${newest.version}`
              : `${theirs} is newer than the one that you have changed: it`}{" "}
            was saved at {moment(newest.created_at)}
            {newest.description && ` (“${brief(newest.description, 200)}”)`}.
          </>
        )}{" "}
        {merge &&
          (merge.clashes.length
            ? `Both are merged, but for ${several(merge.clashes.length, "place")} where you choose.`
            : !sides?.isRemade && "Your changes and theirs do not touch: both are saved.")}
        {sides?.isRemade &&
          " The merge has all steps of both, and those that differ twice: look at it first."}
      </p>
      <ProblemNote problem={problem} />
      {sides && (
        <>
          <div className="draft-sides">
            <Changed title={`${theirs} has`} before={sides.base} after={sides.newest.workflow!} />
            <Changed title="Your draft has" before={sides.base} after={sides.mine} />
          </div>
          {Object.entries(sides.names).map(([id, free]) => (
            <p key={id}>
              Both have a new step <code>{id}</code>: yours is called <code>{free}</code>.
            </p>
          ))}
        </>
      )}
      {merge?.clashes
        .filter((clash) => !later.has(clash))
        .map((clash) => (
          <fieldset key={clash.key} className="draft-clash">
            <legend>
              {clash.step || "workflow"} <span className="mono">{clash.field}</span>
            </legend>
            {(["theirs", "mine"] as const).map((side) => (
              <label key={side}>
                <input
                  type="radio"
                  name={clash.key}
                  checked={chosen[clash.key] === side}
                  onChange={() => choose(clash.key, side)}
                />
                <span>{side === "mine" ? "Yours" : theirs}:</span> <Choice clash={clash} side={side} />
              </label>
            ))}
          </fieldset>
        ))}
    </>
  )
}

function Choice({ clash, side }: { clash: Clash; side: Side }) {
  if (!clash.field) return clash[side] ? "keep the step" : "remove the step"
  return clash[side] === undefined ? "remove it" : <code>{brief(clash[side] as Json, 2000) || '""'}</code>
}
