/** Somebody has saved a newer version: what each side has changed, and the choice where they touch. */

import { useEffect, useMemo, useState } from "react"
import { at, type Definition, get, type Json, type Problem, type Workflow } from "../../../api"
import { brief, moment, several } from "../../../format"
import { ProblemNote } from "../../../parts/basics"
import { renamed } from "../canvas/renaming"
import { definitionAt, drawable, type Story } from "../story"
import { Changed } from "./Changed"
import { type Clash, isSame, merged, otherIds, type Side, withoutPins } from "./merge"

const ASKED_MAX = 50 // more are shown when these are answered

interface Sides {
  newest: Workflow
  base: Definition
  /** With the `names` that its new steps have got. */
  mine: Definition
  names: Record<string, string>
}

async function sidesOf(story: Story, definition: Definition, newest: Workflow): Promise<Sides> {
  const theirs = drawable(newest.workflow)
  // The newest may be an earlier save of this draft, that others had to agree to.
  const isOwn = story.past
    .map(definitionAt)
    .some((one) => isSame(one, theirs) || isSame(withoutPins(one), theirs))
  const base = isOwn ? theirs : drawable(await payloadOf(story.base!))
  const names = otherIds(base, definition, theirs)
  const mine = Object.keys(names).length ? (await renamed(definition, names)).definition : definition
  return { newest: { ...newest, workflow: theirs }, base, mine, names }
}

/** Of a workflow that was deleted and made again it is lost: then all is new on both sides. */
async function payloadOf({ id, version, workflow }: Workflow): Promise<Definition> {
  try {
    return workflow ?? (await get<Workflow>(`${at("workflows", id)}?version=${version}`)).workflow!
  } catch (error) {
    if ((error as Problem).status === 404) return {}
    throw error
  }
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
  const sides = found.sides?.newest.version === newest?.version ? found.sides : undefined
  const merge = useMemo(
    () => sides && merged(sides.base, sides.mine, sides.newest.workflow!, chosen),
    [sides, chosen],
  )
  const open = merge?.clashes.filter(({ key }) => !chosen[key]) ?? []
  const choose = (key: string, side: Side) => setChosen((before) => ({ ...before, [key]: side }))
  /** `done`: the merged workflow, once all is chosen. */
  return {
    sides,
    problem: found.problem,
    merge,
    chosen,
    open,
    choose,
    done: open.length ? undefined : merge?.definition,
  }
}

export function Merging({ of, newest }: { of: ReturnType<typeof useMerge>; newest: Workflow }) {
  const { sides, problem, merge, chosen, open, choose } = of
  const theirs = `Version ${newest.version}`
  const later = new Set(open.slice(ASKED_MAX))
  return (
    <>
      <p className="note wait" role="status">
        {theirs} is newer than the one that you have changed: it was saved at {moment(newest.created_at)}
        {newest.description && ` (“${brief(newest.description, 200)}”)`}.{" "}
        {merge &&
          (merge.clashes.length
            ? `Both are merged, but for ${several(merge.clashes.length, "place")} where you choose.`
            : "Your changes and theirs do not touch: both are saved.")}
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
