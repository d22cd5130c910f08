/** Updates the expressions that refer to a renamed input. The server does the parsing, as it does for a run. */

import { type Definition, type ProblemLocation, post, type Problem } from "../../../api"
import { toValidationIssue } from "../../../components/useValidation"
import { withStep } from "../editorGraph"
import { useEditor } from "../editorContext"

interface RenameResponse {
  workflow: Definition
  left: ProblemLocation[]
}

const isSame = (one: unknown, other: unknown) => JSON.stringify(one) === JSON.stringify(other)

/** Return a function to call after an input is renamed. It adds its edits to the undo step `changeName`. */
export function useInputRename() {
  const { definition, change } = useEditor()
  return async (changeName: string, name: string, next: string) => {
    const { language, nodes, policy, subject } = definition
    let response: RenameResponse
    try {
      response = await post<RenameResponse>("/v1/workflows:rename-steps", {
        workflow: { language, nodes, policy, subject },
        inputs: { [name]: next },
      })
    } catch (error) {
      const message = `Could not update the expressions that refer to ${name}: ${(error as Problem).message}`
      return change(changeName, (before) => before, [toValidationIssue({ path: "", message }, definition)])
    }
    const { workflow, left } = response
    const touched = (workflow.nodes ?? []).flatMap((node, place) =>
      isSame(node, nodes![place]) ? [] : [{ sent: nodes![place], node }],
    )
    const keys = ["policy", "subject"].filter((key) => !isSame(workflow[key], definition[key]))
    if (!touched.length && !left.length && !keys.length) return
    change(
      changeName,
      (before) => {
        const rest = keys
          .filter((key) => isSame(before.rest[key], definition[key]))
          .reduce((others, key) => ({ ...others, [key]: workflow[key] }), before.rest)
        return touched.reduce(
          (graph, { sent, node }) => {
            const current = graph.steps.find(({ id }) => id === node.id)?.data.node
            // Do not overwrite edits that were made during the request.
            if (!current || current.data !== sent.data || current.policy !== sent.policy) return graph
            return withStep(graph, { ...current, data: node.data, policy: node.policy })
          },
          { ...before, rest },
        )
      },
      left.map((place) => toValidationIssue(place, workflow)),
    )
  }
}
