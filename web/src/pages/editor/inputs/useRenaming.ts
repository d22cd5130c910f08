/** When an input gets another name, expressions follow: the node reads those, as it runs them. */

import { type Definition, type Place, post, type Problem } from "../../../api"
import { faultOf } from "../../../parts/useValidation"
import { withStep } from "../drawing"
import { useEditing } from "../editing"

interface Renamed {
  workflow: Definition
  left: Place[]
}

const isSame = (one: unknown, other: unknown) => JSON.stringify(one) === JSON.stringify(other)

/** Gives what to call when the table has taken the new name, under the name of that change. */
export function useRenaming() {
  const { definition, change } = useEditing()
  return async (under: string, name: string, next: string) => {
    const { language, nodes, policy, subject } = definition
    let answer: Renamed
    try {
      answer = await post<Renamed>("/v1/workflows:rename-steps", {
        workflow: { language, nodes, policy, subject },
        inputs: { [name]: next },
      })
    } catch (error) {
      const message = `Expressions that read ${name} do not read ${next}: ${(error as Problem).message}`
      return change(under, (before) => before, [faultOf({ path: "", message }, definition)])
    }
    const { workflow, left } = answer
    const touched = (workflow.nodes ?? []).flatMap((node, place) =>
      isSame(node, nodes![place]) ? [] : [{ sent: nodes![place], node }],
    )
    const keys = ["policy", "subject"].filter((key) => !isSame(workflow[key], definition[key]))
    if (!touched.length && !left.length && !keys.length) return
    change(
      under,
      (before) => {
        const rest = keys
          .filter((key) => isSame(before.rest[key], definition[key]))
          .reduce((others, key) => ({ ...others, [key]: workflow[key] }), before.rest)
        return touched.reduce(
          (drawing, { sent, node }) => {
            const own = drawing.steps.find(({ id }) => id === node.id)?.data.node
            if (!own || own.data !== sent.data || own.policy !== sent.policy) return drawing // what was typed since stays
            return withStep(drawing, { ...own, data: node.data, policy: node.policy })
          },
          { ...before, rest },
        )
      },
      left.map((place) => faultOf(place, workflow)),
    )
  }
}
